//! Options as rows, and the one loop that reads them. The documentation is printed from the same rows.

use super::error::CommandError;
use super::spec::{ArgDoc, ArgType, Repeats};
use crate::types::Args;

/// One option of a command whose options are collected in a `T`.
pub(super) struct OptionRow<T> {
    token: &'static str,
    doc: ArgDoc,
    takes: Takes<T>,
    ends_pairs: bool,
}

/// Takes a name and its value.
type SetPair<T> = fn(&mut T, &[u8], &[u8]) -> Result<(), CommandError>;

/// The kind of value that follows the token of an option, and the function that takes it.
enum Takes<T> {
    Nothing(fn(&mut T)),
    Value(fn(&mut T, &[u8]) -> Result<(), CommandError>),
    /// A value of which only the place is remembered, because it outlives the parsing.
    Place(fn(&mut T, usize)),
    /// A name and a value, and more of them until a word comes that is an option.
    Pairs(SetPair<T>),
    /// All the rest, from this place on; at least one argument.
    Rest(fn(&mut T, usize)),
}

impl<T> OptionRow<T> {
    /// A word that says all.
    pub(super) const fn flag(
        token: &'static str,
        name: &'static str,
        summary: &'static str,
        set: fn(&mut T),
    ) -> OptionRow<T> {
        OptionRow::row(token, name, ArgType::Flag, summary, Takes::Nothing(set))
    }

    /// A word and a value.
    pub(super) const fn value(
        token: &'static str,
        name: &'static str,
        kind: ArgType,
        summary: &'static str,
        set: fn(&mut T, &[u8]) -> Result<(), CommandError>,
    ) -> OptionRow<T> {
        OptionRow::row(token, name, kind, summary, Takes::Value(set))
    }

    /// A word and a value of which the place is remembered.
    pub(super) const fn place(
        token: &'static str,
        name: &'static str,
        summary: &'static str,
        set: fn(&mut T, usize),
    ) -> OptionRow<T> {
        OptionRow::row(token, name, ArgType::Text, summary, Takes::Place(set))
    }

    /// A word after which nothing is an option any more. It must be there.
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

    /// A word and names with values. The word of an option ends them, so an attribute with such a name needs a token of its
    /// own.
    pub(super) const fn pairs(token: &'static str, summary: &'static str, set: SetPair<T>) -> OptionRow<T> {
        let row = OptionRow::row(token, "name value", ArgType::Text, summary, Takes::Pairs(set));
        OptionRow { doc: ArgDoc { repeats: Repeats::Value, ..row.doc }, ..row }
    }

    /// The same option, but its values add up instead of replacing each other.
    pub(super) const fn accumulating(self) -> OptionRow<T> {
        let doc = ArgDoc { repeats: Repeats::TokenAndValue, ..self.doc };
        OptionRow { doc, ..self }
    }

    /// The same flag, but inside a list of pairs its token is a name, as it was before the flag existed.
    pub(super) const fn yielding_to_pairs(self) -> OptionRow<T> {
        OptionRow { ends_pairs: false, ..self }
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
        OptionRow { token, doc, takes, ends_pairs: true }
    }
}

/// The documentation of the rows.
pub(super) const fn docs<T, const N: usize>(rows: &[OptionRow<T>; N]) -> [ArgDoc; N] {
    first_docs(rows)
}

/// The documentation of the first rows.
pub(super) const fn first_docs<T, const N: usize>(rows: &[OptionRow<T>]) -> [ArgDoc; N] {
    let mut docs = [ArgDoc::required("", ArgType::Text, ""); N];
    let mut i = 0;
    while i < N {
        docs[i] = rows[i].doc;
        i += 1;
    }
    docs
}

/// The documentation of the rows, except for those with these tokens.
pub(super) const fn docs_without<T, const N: usize>(
    mut rows: &[OptionRow<T>],
    mut tokens: &[&str],
) -> [ArgDoc; N] {
    let (mut docs, mut count) = ([ArgDoc::required("", ArgType::Text, ""); N], 0);
    while let [row, later_rows @ ..] = rows {
        match tokens {
            [token, later @ ..] if token.eq_ignore_ascii_case(row.token) => tokens = later,
            _ => (docs[count], count) = (row.doc, count + 1),
        }
        rows = later_rows;
    }
    assert!(count == N, "the tokens are in the order of their rows");
    docs
}

/// Reads the arguments from `first` on into `into`, left to right, so that the first bad one determines the
/// error. What is no option goes to `other`; so does an option that lacks its value.
pub(super) fn parse<T>(
    rows: &[OptionRow<T>],
    args: &Args<'_>,
    first: usize,
    into: &mut T,
    other: fn(&mut T, &[u8]) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let mut at = first;
    let find = |word: &[u8]| rows.iter().find(|row| row.token.as_bytes().eq_ignore_ascii_case(word));
    while let Some(word) = args.get(at) {
        let row = find(word);
        let value = args.get(at + 1);
        at += 1;
        match (row.map(|row| &row.takes), value) {
            (Some(Takes::Nothing(set)), _) => set(into),
            (Some(Takes::Value(set)), Some(value)) => {
                set(into, value)?;
                at += 1;
            }
            (Some(Takes::Place(set)), Some(_)) => {
                set(into, at);
                at += 1;
            }
            (Some(Takes::Pairs(set)), Some(_)) => loop {
                let (Some(name), Some(value)) = (args.get(at), args.get(at + 1)) else {
                    return Err(CommandError::Syntax);
                };
                set(into, name, value)?;
                at += 2;
                // A last word cannot be a name.
                let ends_list = |row: &OptionRow<T>| row.ends_pairs || at + 1 == args.len();
                if args.get(at).is_none_or(|word| find(word).is_some_and(ends_list)) {
                    break;
                }
            },
            (Some(Takes::Rest(set)), Some(_)) => {
                set(into, at);
                return Ok(());
            }
            (Some(Takes::Value(_) | Takes::Place(_) | Takes::Pairs(_) | Takes::Rest(_)), None)
            | (None, _) => {
                other(into, word)?;
            }
        }
    }
    Ok(())
}

/// What follows the token of an option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Follows {
    Nothing,
    /// Nothing, except inside a list of pairs, where the token is a name.
    NothingOutsidePairs,
    Value,
    Pairs,
}

/// What follows `word`; `None` if it is no option.
pub(super) fn follows<T>(rows: &[OptionRow<T>], word: &[u8]) -> Option<Follows> {
    let row = rows.iter().find(|row| row.token.as_bytes().eq_ignore_ascii_case(word))?;
    Some(match row.takes {
        Takes::Nothing(_) if row.ends_pairs => Follows::Nothing,
        Takes::Nothing(_) => Follows::NothingOutsidePairs,
        Takes::Pairs(_) => Follows::Pairs,
        _ => Follows::Value,
    })
}

/// For commands in which every word must be an option.
pub(super) fn refuse<T>(_: &mut T, _: &[u8]) -> Result<(), CommandError> {
    Err(CommandError::Syntax)
}
