//! A table-driven parser for command options. Each option is an [`OptionRow`], which also provides its
//! documentation.

use super::after::begins_members;
use super::error::CommandError;
use super::spec::{ArgDoc, ArgType, Repeats};
use crate::types::Args;

/// One option of a command whose options are collected in a `T`.
pub(super) struct OptionRow<T> {
    token: &'static str,
    doc: ArgDoc,
    takes: Takes<T>,
    ends_pairs: EndsPairs,
    /// Whether a later value replaces an earlier one, instead of being refused.
    is_replaceable: bool,
}

/// Whether a token ends a preceding list of name-value pairs, instead of being the next name in it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EndsPairs {
    Always,
    InUpperCase,
    Never,
}

/// Stores one name-value pair.
type SetPair<T> = fn(&mut T, &[u8], &[u8]) -> Result<(), CommandError>;

type SetCounted<T> = fn(&mut T, &Args<'_>, usize) -> Result<usize, CommandError>;

/// The arguments that follow an option's token, with the function that stores them.
enum Takes<T> {
    Nothing(fn(&mut T)),
    Value(fn(&mut T, &[u8]) -> Result<(), CommandError>),
    /// One value, of which only the argument index is stored, so that the request can borrow it later.
    Index(fn(&mut T, usize)),
    /// Name-value pairs, up to the next option token.
    Pairs(SetPair<T>),
    /// One name and its value. The second function says which names there are.
    Pair(SetPair<T>, fn(&[u8]) -> bool),
    /// A count and that many job IDs. The function gets the index of the count, and returns that of the next option.
    JobIds(SetCounted<T>),
    /// The same for other values.
    Counted(SetCounted<T>),
    /// All remaining arguments, of which there must be at least one. The function gets the index of the
    /// first.
    Rest(fn(&mut T, usize)),
}

impl<T> OptionRow<T> {
    /// Declares an option without a value.
    pub(super) const fn flag(
        token: &'static str,
        name: &'static str,
        summary: &'static str,
        set: fn(&mut T),
    ) -> OptionRow<T> {
        OptionRow::row(token, name, ArgType::Flag, summary, Takes::Nothing(set))
    }

    /// Declares an option with one value.
    pub(super) const fn value(
        token: &'static str,
        name: &'static str,
        kind: ArgType,
        summary: &'static str,
        set: fn(&mut T, &[u8]) -> Result<(), CommandError>,
    ) -> OptionRow<T> {
        OptionRow::row(token, name, kind, summary, Takes::Value(set))
    }

    /// Declares an option with one value, of which `set` gets the argument index.
    pub(super) const fn index(
        token: &'static str,
        name: &'static str,
        summary: &'static str,
        set: fn(&mut T, usize),
    ) -> OptionRow<T> {
        OptionRow::row(token, name, ArgType::Text, summary, Takes::Index(set))
    }

    /// Declares a required option that takes all remaining arguments.
    pub(super) const fn rest(
        token: &'static str,
        name: &'static str,
        summary: &'static str,
        set: fn(&mut T, usize),
    ) -> OptionRow<T> {
        let row = OptionRow::row(token, name, ArgType::Text, summary, Takes::Rest(set));
        let doc = ArgDoc { optional: false, repeats: Repeats::Value, ..row.doc };
        OptionRow { doc, ..row }
    }

    /// Declares an option that takes name-value pairs. Any option token ends the list, so a pair with such a
    /// name must come right after this option's token.
    pub(super) const fn pairs(token: &'static str, summary: &'static str, set: SetPair<T>) -> OptionRow<T> {
        let row = OptionRow::row(token, "name value", ArgType::Text, summary, Takes::Pairs(set));
        OptionRow { doc: ArgDoc { repeats: Repeats::Value, ..row.doc }, ..row }
    }

    /// Declares an option that takes the token of another and its value. Inside a list of pairs its own token is a name,
    /// unless one follows for which `is_token` is true.
    pub(super) const fn prefix(
        token: &'static str,
        summary: &'static str,
        set: SetPair<T>,
        is_token: fn(&[u8]) -> bool,
    ) -> OptionRow<T> {
        OptionRow::row(token, "option value", ArgType::Text, summary, Takes::Pair(set, is_token))
            .accumulating()
    }

    /// Declares an option that takes a count and that many job IDs. Inside a list of pairs its token is a name, unless
    /// a count and an ID follow.
    pub(super) const fn job_ids(
        token: &'static str,
        summary: &'static str,
        set: SetCounted<T>,
    ) -> OptionRow<T> {
        OptionRow::row(token, "count id...", ArgType::Text, summary, Takes::JobIds(set))
    }

    /// Declares an option that takes a count and that many values.
    pub(super) const fn counted(
        token: &'static str,
        name: &'static str,
        summary: &'static str,
        set: SetCounted<T>,
    ) -> OptionRow<T> {
        OptionRow::row(token, name, ArgType::Text, summary, Takes::Counted(set))
    }

    /// Documents that the option may be repeated, and that its values accumulate.
    pub(super) const fn accumulating(self) -> OptionRow<T> {
        let doc = ArgDoc { repeats: Repeats::TokenAndValue, ..self.doc };
        OptionRow { doc, ..self }
    }

    /// Lets the last value count if the option is repeated, as in Disque 1.0-rc1.
    pub(super) const fn replaceable(self) -> OptionRow<T> {
        OptionRow { is_replaceable: true, ..self }
    }

    /// Documents that another option can take the place of this one.
    pub(super) const fn optional(self) -> OptionRow<T> {
        OptionRow { doc: ArgDoc { optional: true, ..self.doc }, ..self }
    }

    /// Makes this flag's token count as a name inside a list of pairs, as it did before the flag existed.
    pub(super) const fn yielding_to_pairs(self) -> OptionRow<T> {
        OptionRow { ends_pairs: EndsPairs::Never, ..self }
    }

    /// The same for an option whose token is a common name, unless it is written in upper case.
    pub(super) const fn in_upper_case_after_pairs(self) -> OptionRow<T> {
        OptionRow { ends_pairs: EndsPairs::InUpperCase, ..self }
    }

    /// Whether `word`, which is this token in any case, is a name inside a list of pairs.
    fn yields_to_pairs(&self, word: &[u8]) -> bool {
        self.ends_pairs == EndsPairs::Never
            || (self.ends_pairs == EndsPairs::InUpperCase && word != self.token.as_bytes())
    }

    const fn row(
        token: &'static str,
        name: &'static str,
        kind: ArgType,
        summary: &'static str,
        takes: Takes<T>,
    ) -> OptionRow<T> {
        let repeats = Repeats::Never;
        let doc = ArgDoc { name, kind, token: Some(token), optional: true, repeats, summary };
        OptionRow { token, doc, takes, ends_pairs: EndsPairs::Always, is_replaceable: false }
    }
}

/// Returns the documentation of all rows.
pub(super) const fn docs<T, const N: usize>(rows: &[OptionRow<T>; N]) -> [ArgDoc; N] {
    first_docs(rows)
}

/// Returns the documentation of the first `N` rows.
pub(super) const fn first_docs<T, const N: usize>(rows: &[OptionRow<T>]) -> [ArgDoc; N] {
    let mut docs = [ArgDoc::required("", ArgType::Text, ""); N];
    let mut i = 0;
    while i < N {
        docs[i] = rows[i].doc;
        i += 1;
    }
    docs
}

/// Returns the documentation of the rows, except for those with these tokens. `tokens` must be in the order
/// of the rows, and `N` is the number of rows that remain.
pub(super) const fn docs_without<T, const N: usize>(
    mut rows: &[OptionRow<T>],
    mut tokens: &[&str],
) -> [ArgDoc; N] {
    let (mut docs, mut count) = ([ArgDoc::required("", ArgType::Text, ""); N], 0);
    while let [row, later_rows @ ..] = rows {
        match tokens {
            [token, later @ ..] if token.eq_ignore_ascii_case(row.token) => tokens = later,
            _ => {
                docs[count] = row.doc;
                count += 1;
            }
        }
        rows = later_rows;
    }
    assert!(count == N, "the tokens are in the order of their rows");
    docs
}

/// Parses the arguments from `first` on into `into`, left to right, so that the first bad one determines the
/// error. Calls `other` for an argument that is not an option, and for an option that lacks its value.
#[inline]
pub(super) fn parse<T>(
    rows: &[OptionRow<T>],
    args: &Args<'_>,
    first: usize,
    into: &mut T,
    other: fn(&mut T, &[u8]) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let (mut at, mut seen) = (first, 0u64);
    // Most clients send capitals, which are quicker to compare.
    let position = |word: &[u8]| {
        rows.iter().position(|row| {
            let token = row.token.as_bytes();
            token.len() == word.len() && (token == word || token.eq_ignore_ascii_case(word))
        })
    };
    let find = |word: &[u8]| position(word).map(|index| &rows[index]);
    while let Some(word) = args.get(at) {
        let (index, value) = (position(word), args.get(at + 1));
        if let Some(index) = index {
            if seen & 1 << index != 0 {
                check_repeat(&rows[index], args, first, at)?;
            }
            seen |= 1 << index;
        }
        at += 1;
        match (index.map(|index| &rows[index].takes), value) {
            (Some(Takes::Nothing(set)), _) => set(into),
            (Some(Takes::Value(set)), Some(value)) => {
                set(into, value)?;
                at += 1;
            }
            (Some(Takes::Index(set)), Some(_)) => {
                set(into, at);
                at += 1;
            }
            (Some(Takes::Pairs(set)), Some(_)) => loop {
                let (Some(name), Some(value)) = (args.get(at), args.get(at + 1)) else {
                    return Err(CommandError::Syntax);
                };
                set(into, name, value)?;
                at += 2;
                // The last argument cannot be a name, because no value follows it.
                let ends_list = |row: &OptionRow<T>| match row.takes {
                    Takes::JobIds(_) => begins_members(args, at + 1),
                    Takes::Pair(_, is_token) => args.get(at + 1).is_some_and(is_token),
                    _ => !row.yields_to_pairs(args.at(at)) || at + 1 == args.len(),
                };
                if args.get(at).is_none_or(|word| find(word).is_some_and(ends_list)) {
                    break;
                }
            },
            (Some(Takes::Pair(set, _)), name) => {
                let (name, value) = name.zip(args.get(at + 1)).ok_or(CommandError::Syntax)?;
                set(into, name, value)?;
                at += 2;
            }
            (Some(Takes::JobIds(set) | Takes::Counted(set)), _) => at = set(into, args, at)?,
            (Some(Takes::Rest(set)), Some(_)) => {
                set(into, at);
                return Ok(());
            }
            (Some(Takes::Value(_) | Takes::Index(_) | Takes::Pairs(_) | Takes::Rest(_)), None)
            | (None, _) => {
                other(into, word)?;
            }
        }
    }
    Ok(())
}

/// Refuses the repeated option at index `at` if it would replace another value.
#[cold]
fn check_repeat<T>(row: &OptionRow<T>, args: &Args<'_>, first: usize, at: usize) -> Result<(), CommandError> {
    let is_replaced = row.doc.repeats == Repeats::Never && !row.is_replaceable;
    let is_same = |earlier| {
        args.at(earlier).eq_ignore_ascii_case(args.at(at)) && args.get(earlier + 1) == args.get(at + 1)
    };
    match row.takes {
        Takes::Value(_) | Takes::Index(_) if (first..at).rev().any(is_same) || at + 1 == args.len() => Ok(()),
        Takes::Value(_) | Takes::Index(_) | Takes::Counted(_) if is_replaced => {
            Err(CommandError::RepeatedOption(args.at(at).to_vec()))
        }
        _ => Ok(()),
    }
}

/// Refuses an option that is given twice with different values. Commands that change many jobs call this, because
/// dropping the first value would change other jobs than were meant.
///
/// The arguments from `first` on must be pairs of a known token and its value.
pub(super) fn refuse_repeats(args: &Args<'_>, first: usize) -> Result<(), CommandError> {
    let mut seen: Vec<(&[u8], &[u8])> = Vec::new();
    for at in (first..args.len()).step_by(2) {
        let (token, value) = (args.at(at), args.at(at + 1));
        match seen.iter().find(|(earlier, _)| earlier.eq_ignore_ascii_case(token)) {
            None => seen.push((token, value)),
            Some((_, earlier)) if *earlier == value => {}
            Some(_) => return Err(CommandError::RepeatedOption(token.to_vec())),
        }
    }
    Ok(())
}

/// What follows the token of an option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Follows {
    Nothing,
    Value,
    Pairs,
}

/// Returns which arguments follow `word`, or `None` if it is not an option or if that depends on what follows.
pub(super) fn follows<T>(rows: &[OptionRow<T>], word: &[u8]) -> Option<Follows> {
    let row = rows.iter().find(|row| row.token.as_bytes().eq_ignore_ascii_case(word))?;
    Some(match row.takes {
        Takes::Nothing(_) => Follows::Nothing,
        Takes::Pairs(_) => Follows::Pairs,
        Takes::JobIds(_) | Takes::Counted(_) | Takes::Pair(..) => return None,
        _ => Follows::Value,
    })
}

/// Whether `word` is an option that counts as a name inside a list of pairs.
pub(super) fn yields_to_pairs<T>(rows: &[OptionRow<T>], word: &[u8]) -> bool {
    rows.iter().any(|row| row.token.as_bytes().eq_ignore_ascii_case(word) && row.yields_to_pairs(word))
}

/// Rejects an argument with a syntax error. Pass it as `other` to [`parse`] if every argument must be an
/// option.
pub(super) fn refuse<T>(_: &mut T, word: &[u8]) -> Result<(), CommandError> {
    Err(CommandError::UnknownOption(word.to_vec()))
}
