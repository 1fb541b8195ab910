//! Formats plain-text tables for people and for `awk`. To fit the terminal, long names are shortened in the middle, and
//! then the least important columns are dropped.

use std::io::{self, IsTerminal as _};

use ratatui::crossterm::terminal;

/// Blanks between two columns.
const GAP: usize = 2;
/// Columns are dropped rather than shortening a name below this length.
const SHORTEST_NAME: usize = 26;

/// The layout of a table. The first column holds names.
pub(super) struct Shape<const N: usize> {
    pub(super) header: [&'static str; N],
    /// The number of leading text columns, which are left-aligned. The rest hold numbers and are right-aligned.
    pub(super) text_columns: usize,
    /// The columns that may be dropped, in the order in which to drop them.
    pub(super) dispensable: &'static [usize],
}

/// The width of the terminal that standard output goes to, if it is one.
pub(super) fn terminal_width() -> Option<usize> {
    let width = io::stdout().is_terminal().then(terminal::size)?.ok()?.0;
    // Some terminals report a width of 0.
    (width > 0).then_some(usize::from(width))
}

/// The lines of a table, none longer than `width`.
pub(super) fn lines<const N: usize>(
    shape: &Shape<N>,
    rows: &[Vec<String>],
    width: Option<usize>,
) -> Vec<String> {
    let header = shape.header.map(str::to_string).to_vec();
    let fit = Fit::new(&header, rows, shape.dispensable, GAP, width.unwrap_or(usize::MAX));
    let line = |row: &Vec<String>| {
        let cells = fit.columns.iter().zip(&fit.widths).map(|(&column, &width)| {
            let text = shortened(&row[column], width);
            if column < shape.text_columns { format!("{text:<width$}") } else { format!("{text:>width$}") }
        });
        cells.collect::<Vec<_>>().join(&" ".repeat(GAP)).trim_end().to_string()
    };
    std::iter::once(&header).chain(rows).map(line).collect()
}

/// The columns of a table that fit into a width, and how wide each is.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Fit {
    pub(super) columns: Vec<usize>,
    pub(super) widths: Vec<usize>,
}

impl Fit {
    /// Drops the `dispensable` columns in order until the table fits into `width`, and then narrows the first
    /// column as far as necessary.
    pub(super) fn new(
        header: &[String],
        rows: &[Vec<String>],
        dispensable: &[usize],
        gap: usize,
        width: usize,
    ) -> Fit {
        let widest = |column: usize| {
            let cells = rows.iter().map(|row| &row[column]).chain([&header[column]]);
            cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
        };
        // The index and the width of each remaining column.
        let mut widths: Vec<(usize, usize)> = (0..header.len()).map(|at| (at, widest(at))).collect();
        // The total width of all columns but the first.
        let others =
            |widths: &[(usize, usize)]| widths[1..].iter().map(|(_, width)| width + gap).sum::<usize>();
        for gone in dispensable {
            if widths[0].1.min(SHORTEST_NAME) + others(&widths) <= width {
                break;
            }
            widths.retain(|(column, _)| column != gone);
        }
        widths[0].1 = widths[0].1.min(width.saturating_sub(others(&widths))).max(1);
        let (columns, widths) = widths.into_iter().unzip();
        Fit { columns, widths }
    }
}

/// The text with its middle left out if it is longer than `width`: names often differ at the end.
pub(super) fn shortened(text: &str, width: usize) -> String {
    let count = text.chars().count();
    if count <= width {
        return text.to_string();
    }
    let end = width.saturating_sub(1) / 2;
    let start = width.saturating_sub(1) - end;
    text.chars().take(start).chain(['…']).chain(text.chars().skip(count - end)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHAPE: Shape<4> =
        Shape { header: ["queue", "state", "jobs", "rate"], text_columns: 2, dispensable: &[3, 1] };

    fn table(name: &str, width: Option<usize>) -> Vec<String> {
        let row = |name: &str, jobs: &str| [name, "ok", jobs, "1.5"].map(str::to_string).to_vec();
        lines(&SHAPE, &[row(name, "12345"), row("b", "7")], width)
    }

    #[test]
    fn nothing_is_truncated_without_a_terminal() {
        let name = "a".repeat(100);
        let lines = table(&name, None);
        assert_eq!(lines[0], format!("queue{}state   jobs  rate", " ".repeat(97)));
        assert_eq!(lines[1], format!("{name}  ok     12345   1.5"));
    }

    #[test]
    fn a_narrow_table_shortens_names_before_it_drops_columns() {
        let name = "transactional-mail-to-customers-eu-west-1";
        assert_eq!(table(name, Some(50))[1], "transactional-m…mers-eu-west-1  ok     12345   1.5");
        assert_eq!(table(name, Some(40))[0], format!("queue{}state   jobs", " ".repeat(23)));
        assert_eq!(table(name, Some(40))[1], "transactional…rs-eu-west-1  ok     12345");
        assert_eq!(table(name, Some(30))[1], "transaction…s-eu-west-1  12345");
        assert_eq!(table(name, Some(1)).len(), 3);
        for width in 12..120 {
            let too_long = table(name, Some(width)).into_iter().find(|line| line.chars().count() > width);
            assert_eq!(too_long, None, "at width {width}");
        }
    }
}
