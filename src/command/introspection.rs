//! Builds the replies of COMMAND and its subcommands from the command table.

use std::collections::BTreeSet;

use super::error::CommandError;
use super::spec::{ArgDoc, CommandSpec, Repeats};
use super::table::CommandTable;
use crate::resp::{Protocol, Value, write};
use crate::types::Args;

/// Builds the reply to COMMAND, with or without a subcommand.
pub fn command_reply(
    table: &CommandTable,
    args: &Args<'_>,
    protocol: Protocol,
) -> Result<Value, CommandError> {
    let Some(subcommand) = args.get(1) else {
        return Ok(command_rows(table, protocol));
    };
    let is = |word: &str| subcommand.eq_ignore_ascii_case(word.as_bytes());
    let names: Vec<&[u8]> = args.iter().skip(2).collect();
    if is("info") {
        Ok(command_info(table, &names, protocol))
    } else if is("docs") {
        Ok(command_docs(table, &names))
    } else if is("count") && names.is_empty() {
        Ok(command_count(table))
    } else if is("list") && names.is_empty() {
        Ok(command_list(table))
    } else {
        Err(CommandError::CommandSubcommand)
    }
}

/// COMMAND: all commands.
pub fn command_rows(table: &CommandTable, protocol: Protocol) -> Value {
    Value::Array(table.iter().map(|spec| row(spec, protocol)).collect())
}

/// COMMAND COUNT.
pub fn command_count(table: &CommandTable) -> Value {
    Value::Int(table.iter().count() as i64)
}

/// COMMAND INFO: the named commands; null for each unknown name.
pub fn command_info(table: &CommandTable, names: &[&[u8]], protocol: Protocol) -> Value {
    Value::Array(names.iter().map(|name| named_row(table, name, protocol)).collect())
}

/// Writes the reply to COMMAND INFO row by row. As one [`Value`], it would take many times the size of its
/// encoding.
pub(crate) fn write_command_info(
    table: &CommandTable,
    args: &Args<'_>,
    protocol: Protocol,
    out: &mut Vec<u8>,
) {
    let names = args.iter().skip(2);
    write::array(out, names.len());
    names.for_each(|name| named_row(table, name, protocol).encode(protocol, out));
}

fn named_row(table: &CommandTable, name: &[u8], protocol: Protocol) -> Value {
    table.find(name).map_or(Value::NullBulk, |spec| row(spec, protocol))
}

/// COMMAND LIST: all names.
pub fn command_list(table: &CommandTable) -> Value {
    Value::Array(table.iter().map(|spec| bulk(spec.name)).collect())
}

/// COMMAND DOCS: the documentation of the named commands, or of all. Unknown and repeated names are left out.
pub fn command_docs(table: &CommandTable, names: &[&[u8]]) -> Value {
    let docs = |spec: &CommandSpec| (bulk(spec.name), documentation(spec));
    Value::Map(if names.is_empty() {
        table.iter().map(docs).collect()
    } else {
        let mut seen = BTreeSet::new();
        names
            .iter()
            .filter_map(|name| table.find(name))
            .filter(|spec| seen.insert(spec.index))
            .map(docs)
            .collect()
    })
}

/// Describes one command: its name, arity and flags, and three zeros, which mean that no argument is a key.
///
/// RESP3 adds an empty list of ACL categories, because redis-py expects it from any RESP3 server. RESP2 keeps
/// the six elements of Disque 1.0-rc1.
fn row(spec: &CommandSpec, protocol: Protocol) -> Value {
    let flags = spec.flags.words().map(|word| Value::Status(word.to_owned())).collect();
    let no_keys = [Value::Int(0), Value::Int(0), Value::Int(0)];
    let mut row = vec![bulk(spec.name), Value::Int(spec.arity.number()), Value::Array(flags)];
    row.extend(no_keys);
    if protocol == Protocol::Resp3 {
        row.push(Value::Array(Vec::new()));
    }
    Value::Array(row)
}

/// Builds a command's entry of COMMAND DOCS, in the shape that redis-cli 7 reads.
fn documentation(spec: &CommandSpec) -> Value {
    let mut pairs = vec![
        (bulk("summary"), bulk(spec.summary)),
        (bulk("since"), bulk(spec.since)),
        (bulk("group"), bulk(spec.group.word())),
        (bulk("complexity"), bulk(spec.complexity)),
    ];
    let arguments: Vec<Value> = spec.arguments().map(argument).collect();
    if !arguments.is_empty() {
        pairs.push((bulk("arguments"), Value::Array(arguments)));
    }
    Value::Map(pairs)
}

fn argument(doc: &ArgDoc) -> Value {
    let mut pairs = vec![(bulk("name"), bulk(doc.name)), (bulk("type"), bulk(doc.kind.word()))];
    if let Some(token) = doc.token {
        pairs.push((bulk("token"), bulk(token)));
    }
    pairs.push((bulk("summary"), bulk(doc.summary)));
    let repeats: &[&str] = match doc.repeats {
        Repeats::Never => &[],
        Repeats::Value => &["multiple"],
        Repeats::TokenAndValue => &["multiple", "multiple_token"],
    };
    let optional = doc.optional.then_some("optional");
    let flags: Vec<Value> = optional
        .into_iter()
        .chain(repeats.iter().copied())
        .map(|flag| Value::Status(flag.to_owned()))
        .collect();
    if !flags.is_empty() {
        pairs.push((bulk("flags"), Value::Array(flags)));
    }
    Value::Map(pairs)
}

fn bulk(text: &str) -> Value {
    Value::Bulk(text.as_bytes().to_vec())
}
