//! What new users type first, at the prompt and on the command line.

use std::process::{Command, Stdio};

use disque::resp::Value;

use crate::cli::live_modes::Tmux;
use crate::support::{Server, skip_without};
use crate::tools::{wait_blocked, wait_until};

const CLIENT: &str = env!("CARGO_BIN_EXE_disque");

/// The exit code, standard output and standard error.
fn disque(args: &[&str]) -> (Option<i32>, String, String) {
    let mut command = Command::new(CLIENT);
    let output = command.args(args).env_remove("DISQUE_PASSWORD").stdin(Stdio::null()).output();
    let output = output.expect("the client runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

#[test]
fn pasted_commands_all_run_until_one_is_interrupted() {
    let server = Server::start(&[]);
    let mut client = server.connect();
    let Some(terminal) = Tmux::start(&format!("DISQUE_HISTORY= '{CLIENT}' -p {}", server.port)) else {
        return skip_without("tmux");
    };
    let paste = |flags: &str, text: &str| {
        terminal.shows("the prompt waits", |screen| screen.trim_end().ends_with('>'));
        terminal.run(&["set-buffer", text]);
        terminal.run(&["paste-buffer", flags]);
        terminal.run(&["send-keys", "Enter"]);
    };
    // With bracketed paste, and as if typed.
    paste("-dp", "ADDJOB a x 0\n\nADDJOB a \"two\nlines\" 0\nADDJOB a x 0");
    wait_until("all three are added", || client.run("QLEN a") == Value::Int(3));
    paste("-d", "ADDJOB b x 0\nADDJOB b x 0\nADDJOB b x 0");
    wait_until("all three are added", || client.run("QLEN b") == Value::Int(3));
    paste("-dp", "GETJOB FROM c TIMEOUT 100\nADDJOB d x 0");
    terminal.shows("the wait is explained", |screen| screen.contains("Options must come before FROM."));
    wait_blocked(&mut client, 1);
    terminal.run(&["send-keys", "C-c"]);
    paste("-dp", "ADDJOB e x 0");
    wait_until("the prompt goes on", || client.run("QLEN e") == Value::Int(1));
    assert_eq!(client.run("QLEN d"), Value::Int(0));
}

#[test]
fn the_prompt_offers_no_option_after_from() {
    let server = Server::start(&[]);
    let Some(terminal) = Tmux::start(&format!("DISQUE_HISTORY= '{CLIENT}' -p {}", server.port)) else {
        return skip_without("tmux");
    };
    terminal.shows("the prompt waits", |screen| screen.trim_end().ends_with('>'));
    terminal.run(&["send-keys", "-l", "GETJOB FROM q "]);
    terminal.shows("only queues may follow", |screen| screen.trim_end().ends_with("FROM q [queue ...]"));
}

#[test]
fn an_option_after_from_is_pointed_out() {
    let server = Server::start(&[]);
    let note = |rest: &str| {
        let port = server.port.to_string();
        disque(&["-p", &port, "GETJOB", "NOHANG"].into_iter().chain(rest.split(' ')).collect::<Vec<_>>()).2
    };
    assert_eq!(
        note("FROM q count 2"),
        "Note: after FROM, COUNT is the name of a queue. Options must come before FROM.\n"
    );
    assert_eq!(note("COUNT 2 FROM count q"), "");
}

#[test]
fn the_host_may_name_the_port() {
    let server = Server::start(&[]);
    let (place, port) = (format!("127.0.0.1:{}", server.port), server.port.to_string());
    assert_eq!(disque(&["-h", &place, "PING"]), (Some(0), "PONG\n".to_owned(), String::new()));
    for (args, why) in [
        (&["-h", &place, "-p", &port][..], "give the port either with -h HOST:PORT or with -p"),
        (&["-h", "127.0.0.1:x"], "the port in -h HOST:PORT must be a number from 1 to 65535"),
        (&["-h", &format!("disque://{place}")], "-h takes a host; give a URL with -u"),
    ] {
        assert_eq!(disque(args), (Some(2), String::new(), format!("disque: {why}\n")));
    }
}

#[test]
fn help_works_on_the_command_line() {
    let server = Server::start(&[]);
    let port = server.port.to_string();
    assert_eq!(disque(&["-p", &port, "help"]), disque(&["-h"]));
    let (code, text, _) = disque(&["-p", &port, "help", "addjob"]);
    assert!(code == Some(0) && text.contains("Adds a job to a queue"), "{text}");
}
