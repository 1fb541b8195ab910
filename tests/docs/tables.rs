//! What is printed from the tables of commands, parameters and options stands in the documents.

use std::collections::BTreeSet;
use std::process::Command;

use disque::admin;
use disque::command::{self, COMMANDS, CommandTable, Group};
use disque::config;
use disque::engine;
use disque::resp::Value;

use crate::pages;
use crate::support::Server;

#[test]
fn the_command_reference_matches_the_command_table() {
    pages::expect_part("docs/reference/commands/README.md", "contents", &command::manual_contents());
    for group in Group::ALL {
        let page = pages::of_commands(group);
        let mut wanted = Vec::new();
        for spec in COMMANDS.iter().filter(|spec| spec.group == group) {
            pages::expect_part(&page, spec.name, &spec.manual());
            wanted.push(spec.name.to_uppercase());
        }
        let text = pages::read(&page);
        let headings: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("## ")).collect();
        assert_eq!(headings, wanted, "{page}: the sections follow the order of the table");
    }
}

#[test]
fn the_manual_lists_every_metric() {
    pages::expect_part("docs/reference/metrics.md", "metrics", &admin::metrics_table());
}

#[test]
fn the_manual_explains_every_parameter() {
    pages::expect_part("docs/reference/configuration.md", "parameters", &config::manual());
}

#[test]
fn the_manual_explains_every_queue_policy_field() {
    pages::expect_part("docs/reference/queue-policy.md", "policy", &engine::policy_manual());
}

#[test]
fn the_manual_explains_every_field_of_info() {
    const PAGE: &str = "docs/reference/info.md";
    let wanted = admin::info_manual();
    pages::expect_part(PAGE, "fields", &wanted);
    let server = Server::start(&["--appendonly", "yes"]);
    let mut connection = server.connect();
    connection.run("ADDJOB q body 0");
    let Value::Bulk(text) = connection.run("INFO all") else { panic!("INFO is a text") };
    let text = String::from_utf8(text).expect("INFO is text");
    let fields: Vec<&str> = text.lines().filter_map(|line| Some(line.split_once(':')?.0)).collect();
    assert!(fields.len() > 90, "{text}");
    for field in fields {
        let is_explained = field.starts_with("cmdstat_") || wanted.contains(&format!("\n| `{field}` | "));
        assert!(is_explained, "{PAGE}: {field} is missing");
    }
}

#[test]
fn the_manual_shows_the_help_of_the_aof_tool() {
    let mut program = Command::new(env!("CARGO_BIN_EXE_disque-check-aof"));
    let output = program.arg("--help").output().expect("the program was built");
    assert!(output.status.success());
    let help = String::from_utf8(output.stdout).expect("help is text");
    let lines: Vec<&str> = help.trim().lines().map(str::trim_end).collect();
    let block = format!("```text\n{}\n```", lines.join("\n"));
    pages::expect_part("docs/reference/cli.md", "disque-check-aof", &block);
}

#[test]
fn command_and_command_docs_tell_about_every_command_of_the_table() {
    let names: BTreeSet<&str> = COMMANDS.iter().map(|spec| spec.name).collect();
    assert_eq!(names.len(), COMMANDS.len(), "names are unique");
    let table = CommandTable::new();
    let Value::Map(docs) = disque::command::command_docs(&table, &[]) else {
        panic!("COMMAND DOCS is a map")
    };
    let documented: BTreeSet<String> = docs
        .iter()
        .map(|(name, _)| match name {
            Value::Bulk(name) => String::from_utf8_lossy(name).into_owned(),
            other => panic!("{other:?} is no name"),
        })
        .collect();
    assert_eq!(documented.iter().map(String::as_str).collect::<BTreeSet<_>>(), names);
    for (name, doc) in docs {
        let Value::Map(fields) = doc else { panic!("{name:?} is documented by a map") };
        for field in ["summary", "since", "group", "complexity"] {
            let found = fields.iter().find(|(key, _)| *key == Value::bulk(field));
            assert!(
                matches!(found, Some((_, Value::Bulk(text))) if !text.is_empty()),
                "{name:?} lacks {field}"
            );
        }
    }
}
