//! Errors never repeat a password or a key, and only operators see the password and the commands of others.

use std::io::Read as _;
use std::net::TcpListener;
use std::process::Command;

use disque::resp::Value;

use super::acl::{all_text, log_in};
use super::tls;
use crate::support::{Scratch, Server, free_port};
use crate::tools::{finish, run_to_end, text, wait_blocked};

const PASSWORD: &str = "hunter2";

#[test]
fn errors_in_files_name_the_line_and_no_password() {
    let dir = Scratch::new();
    let port = free_port().to_string();
    let acl = [
        "user a on \">hunter2\"",
        "user a on hunter2",
        "user a on >two hunter2",
        "user a #hunter2",
        "user a >x +hunter2",
    ];
    let conf = [
        "user a on >hunter2",
        "masterauth hunter2",
        "requirepass=hunter2",
        "requirepass:hunter2",
        "requirepass\u{a0}hunter2\u{a0}hunter2",
        "requirepass “hunter2”",
        "password \"hunter2",
        "port 1 requirepass hunter2",
        "cluster-secret hunter2\rport 1",
        "cluster-seeds disque://a:hunter2@localhost",
        "rename-command NOSUCH hunter2",
    ];
    for (lines, args) in [(&acl[..], &["--aclfile", "file"][..]), (&conf, &["file"])] {
        for line in lines {
            std::fs::write(dir.path().join("file"), line).expect("it can be written");
            let error = run_to_end(dir.path(), &[args, &["--port", &port]].concat(), b"").stderr;
            assert!(error.contains("line 1") && !error.contains(PASSWORD), "{line}: {error}");
        }
    }
}

#[test]
fn error_replies_show_no_password() {
    let server = Server::start(&[]);
    for request in
        ["ACL SETUSER a \">hunter2\"", "ACL SETUSER a #hunter2", "CONFIG SET cluster-secret hunter2"]
    {
        let reply = text(&server.connect().run(request));
        assert!(reply.starts_with("ERR") && !reply.contains(PASSWORD), "{reply}");
    }
}

#[test]
fn errors_about_urls_show_no_password() {
    let (cli, benchmark) = (env!("CARGO_BIN_EXE_disque"), env!("CARGO_BIN_EXE_disque-benchmark"));
    for url in [
        "disque://u:hunter2@localhost:0",
        "disque://u:hunter2%@localhost:0",
        "disque://u:a/hunter2@localhost/1",
        "disque://u:hunter2,a@localhost:0",
        "disque:/u:hunter2@localhost:0",
        "disque://localhost?password=hunter2",
        "disque://localhost,password=hunter2,ssl=true",
        "disque://me:hunter2",
    ] {
        let error = disque::client::Config::new(url).expect_err(url);
        assert!(!format!("{error} {error:?}").contains(PASSWORD), "{error}");
        for (program, args) in
            [(cli, &["-u"][..]), (cli, &["-h"]), (cli, &["--cluster", "check"]), (benchmark, &["--url"])]
        {
            let mut command = Command::new(program);
            command.args(args).arg(url);
            let error = finish(command, b"").stderr;
            assert!(!error.is_empty() && !error.contains(PASSWORD), "{args:?}: {error}");
        }
    }
}

#[test]
fn errors_about_a_damaged_key_name_the_fault_and_show_nothing_of_it() {
    let (dir, port) = (Scratch::new(), free_port().to_string());
    let key = std::fs::read_to_string(tls::file("server.key")).unwrap();
    let [certificate, authority] = ["server.crt", "authority.crt"].map(tls::file);
    let body = &key.lines().nth(1).unwrap()[40..50];
    let as_numbers = format!("{:?}", body.as_bytes()).replace(['[', ']'], "");
    // The command-line client reads its key once it has connected.
    let listener = Server::start(&[]);
    let one_line = key.replace('\n', "\\n");
    let errors = |path: &str| {
        let server =
            ["--tls-port", &port, "--tls-cert-file", &certificate, &format!("--tls-key-file={path}")];
        let mut cli = Command::new(env!("CARGO_BIN_EXE_disque"));
        cli.args(["-p", &listener.port.to_string(), "--tls", "--cacert", &authority, "--cert", &certificate]);
        cli.args(["--key", path, "PING"]).current_dir(dir.path());
        let others = ["--port", "0", "--bind", "127.0.0.1", "--tls-auth-clients", "no"];
        [run_to_end(dir.path(), &[&server[..], &others].concat(), b"").stderr, finish(cli, b"").stderr]
    };
    let check = |error: &str, fault: &str| {
        assert!(error.contains(fault) && !error.contains(body) && !error.contains(&as_numbers), "{error}");
    };
    for (damaged, fault) in [
        (one_line.clone(), "\\n"),
        (format!("\"{one_line}\""), "\\n"),
        (key.replace('\n', " "), "lines of their own"),
        (key.replace('\n', ""), "lines of their own"),
        (key[..key.rfind("-----END").unwrap()].to_owned(), "END line"),
        (key.replacen(body, &format!("{body}?"), 1), "base64"),
    ] {
        std::fs::write(dir.path().join("key"), damaged).unwrap();
        errors("key").iter().for_each(|error| check(error, fault));
    }
    errors(&one_line).iter().for_each(|error| check(error, "path of a file"));
    std::fs::write(dir.path().join("file"), format!("tls-key-file {one_line}")).unwrap();
    check(&run_to_end(dir.path(), &["file"], b"").stderr, "line 1");
}

#[test]
fn only_an_operator_reads_the_password() {
    let server = Server::start(&["--requirepass", PASSWORD]);
    let mut operator = server.connect();
    operator.run(&format!("AUTH {PASSWORD}"));
    assert_eq!(operator.run("ACL SETUSER viewer on >secret ~* +@all -config|set"), Value::ok());
    for request in ["CONFIG GET requirepass", "CONFIG GET maxclients REQUIREPASS"] {
        assert!(all_text(&operator.run(request)).contains(PASSWORD));
        let reply = all_text(&log_in(&server, "viewer").run(request));
        assert!(reply.contains("requirepass (set)") && !reply.contains(PASSWORD), "{reply}");
    }
}

#[test]
fn monitoring_ends_with_the_right_to_it() {
    for (change, goes_on) in [
        ("AUTH tenant secret", false),
        ("HELLO 2 AUTH tenant secret", false),
        ("AUTH wrong", false),
        ("AUTH tenant wrong", true),
        ("AUTH operator secret", true),
    ] {
        let server = Server::start(&["--requirepass", "secret"]);
        let (mut operator, mut monitor) = (log_in(&server, "default"), log_in(&server, "default"));
        operator.run("ACL SETUSER tenant on >secret ~mine.* +@all");
        operator.run("ACL SETUSER operator on >secret ~* +@all");
        assert_eq!(monitor.run("MONITOR"), Value::ok());
        let mut reply = monitor.run(change);
        // A monitor gets the line of its own command first.
        while all_text(&reply).contains("[0 ") {
            reply = monitor.reply();
        }
        operator.run("ADDJOB theirs hidden 0");
        assert_eq!(all_text(&monitor.run("PING")).contains("hidden"), goes_on, "{change}");
    }
}

#[test]
fn a_first_password_ends_the_monitors_and_fetches_of_those_who_have_not_given_it() {
    let server = Server::start(&[]);
    let [mut operator, mut monitor, mut worker] = [(); 3].map(|()| server.connect());
    assert_eq!(monitor.run("MONITOR"), Value::ok());
    worker.send(&["GETJOB", "FROM", "q"]);
    wait_blocked(&mut operator, 1);
    for command in ["CONFIG SET requirepass secret", "AUTH secret", "ADDJOB q hidden 0"] {
        operator.run(command);
    }
    assert_eq!(operator.run("QLEN q"), Value::Int(1));
    assert!(!String::from_utf8_lossy(&monitor.rest()).contains("hidden"));
}

#[test]
fn a_disques_url_keeps_the_password_of_a_cluster_action_out_of_plaintext() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_disque"));
    command.args(["--cluster", "check", &format!("disques://{}", listener.local_addr().unwrap())]);
    command.env("DISQUE_PASSWORD", PASSWORD).env("SSL_CERT_FILE", tls::file("authority.crt"));
    let client = std::thread::spawn(move || finish(command, b""));
    let mut first_byte = [0];
    listener.accept().unwrap().0.read_exact(&mut first_byte).unwrap();
    drop(listener);
    client.join().unwrap();
    assert_eq!(first_byte, [0x16], "a TLS handshake begins with this byte");
}
