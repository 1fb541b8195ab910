//! Names that users choose stay text in the log, and in the commands that the client suggests.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use disque::resp::Value;

use crate::support::{Connection, Scratch, Server};
use crate::tools::{launch, text, wait_until, words};

const NAMES: [&[u8]; 11] = [
    b"search index",
    b"a$(touch harm)",
    b"b`touch harm`;touch harm",
    b"it's \"so\"",
    b"back\\",
    b"--raw",
    b"q?[a]",
    "gr\u{f6}\u{df}e".as_bytes(),
    b"two\nlines\x1b[2J'$(touch harm)",
    b"nul\0%s",
    b"\xff",
];

fn run(client: &mut Connection, words: &[&[u8]]) -> Value {
    client.send(words);
    client.reply()
}

/// Runs a line in a shell that has the client in its path, and returns the output.
fn shell(line: &str) -> String {
    let programs = Path::new(env!("CARGO_BIN_EXE_disque")).parent().expect("it is in a directory");
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default());
    let dir = Scratch::new();
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", line]).env("PATH", path).env_remove("DISQUE_PASSWORD");
    let output = shell.current_dir(dir.path()).stdin(Stdio::null()).output().expect("there is a shell");
    assert!(!dir.path().join("harm").exists(), "{line}");
    String::from_utf8(output.stdout).expect("it is text")
}

/// The commands that an action suggests behind `lead`, one for each name.
fn hints(server: &Server, action: &str, lead: &str) -> Vec<String> {
    let output = shell(&format!("disque -p {} --cluster {action}", server.port));
    assert!(!output.contains(|character: char| character.is_control() && character != '\n'), "{output:?}");
    let hints: Vec<String> =
        output.lines().filter_map(|line| Some(line.split_once(lead)?.1.into())).collect();
    assert_eq!(hints.len(), NAMES.len(), "{output}");
    hints
}

#[test]
fn the_command_that_redrives_dead_letters_can_be_pasted_into_a_shell() {
    let server = Server::start(&[]);
    let mut client = server.connect();
    for name in NAMES {
        let job = text(&run(&mut client, &[b"ADDJOB", name, b"x", b"0"]));
        assert_eq!(client.run(&format!("NACK {job} DEAD")), Value::Int(1));
    }
    hints(&server, "failed", "To redrive them: ").iter().for_each(|hint| drop(shell(hint)));
    wait_until("all jobs are back", || {
        NAMES.iter().all(|name| run(&mut client, &[b"QLEN", name]) == Value::Int(1))
    });
}

#[test]
fn the_command_that_resumes_a_queue_works_in_a_shell_and_at_the_prompt() {
    let server = Server::start(&[]);
    let mut client = server.connect();
    let disque = format!("disque -p {}", server.port);
    for at_prompt in [false, true] {
        for name in NAMES {
            run(&mut client, &[b"ADDJOB", name, b"x", b"0"]);
            run(&mut client, &[b"PAUSE", name, b"out", b"BCAST"]);
        }
        for hint in hints(&server, "stuck", "To let them go: ") {
            shell(&match (hint.starts_with("PAUSE "), at_prompt) {
                (true, true) => format!("{disque} <<'END'\n{hint}\nEND"),
                (true, false) => format!("{disque} {hint}"),
                (false, _) => hint,
            });
        }
        for name in NAMES {
            assert_eq!(
                text(&run(&mut client, &[b"PAUSE", name, b"state"])),
                "none",
                "{}",
                name.escape_ascii()
            );
        }
    }
}

/// The log of a server in which a job of this queue has expired.
fn log_about(queue: &str, format: &str) -> String {
    let dir = Scratch::new();
    let server = launch(dir.path(), |port| {
        words(&format!("--port {port} --bind 127.0.0.1 --logfile my.log --log-format {format}"))
    });
    run(&mut server.connect(), &[b"ADDJOB", queue.as_bytes(), b"x", b"0", b"TTL", b"10ms"]);
    let log = || fs::read_to_string(dir.path().join("my.log")).expect("it is text");
    wait_until("the job has expired", || log().contains("jobs expired before"));
    log()
}

const FORGERY: &str = "q jobs=9\n ERROR forged\r\u{1b}[2J\u{9b}\u{2028}\u{202e}";

#[test]
fn a_queue_name_forges_neither_lines_nor_fields_of_the_plain_log() {
    let log = log_about(FORGERY, "plain");
    let fields = r#"queue="q jobs=9\n ERROR forged\r\u{1b}[2J\u{9b}\u{2028}\u{202e}" jobs=1"#;
    assert!(log.lines().any(|line| line.ends_with(fields)), "{log:?}");
}

#[test]
fn the_json_log_has_a_queue_name_whole_and_without_control_characters() {
    let log = log_about(FORGERY, "json");
    assert!(log.is_ascii(), "{log:?}");
    let line = log.lines().find(|line| line.contains("jobs expired")).expect("it is there");
    assert_eq!(serde_json::from_str::<serde_json::Value>(line).expect("it is JSON")["queue"], FORGERY);
}
