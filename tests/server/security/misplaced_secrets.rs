//! A key or a secret that is given in place of the path of its file is in no output.

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::acl::all_text;
use super::tls;
use crate::support::{Scratch, free_port};
use crate::tools::{launch, run_to_end, words};

const SECRET: &str = "0123456789abcdef-hunter2";

/// Returns the usual spellings of a key, each with a part that gives it away.
fn keys() -> [(String, String); 4] {
    let key = fs::read_to_string(tls::file("server.key")).unwrap();
    let body: String = key.lines().filter(|line| !line.starts_with('-')).collect();
    let (part, encoded) = (body[48..60].to_owned(), STANDARD.encode(&key));
    [
        (encoded.clone(), encoded[100..112].to_owned()),
        (key.replace('\n', "\\n"), part.clone()),
        (key, part.clone()),
        (body, part),
    ]
}

#[test]
fn a_running_server_shows_no_misplaced_secret() {
    let dir = Scratch::new();
    let options = "--bind 127.0.0.1 --audit-log audit.log --logfile log --slowlog-log-slower-than 0";
    let server = launch(dir.path(), |port| words(&format!("--port {port} {options}")));
    let (mut operator, mut monitor) = (server.connect(), server.connect());
    monitor.run("MONITOR");
    let mut check = |request: &[&str], part: &str| {
        operator.send(request);
        let mut outputs = vec![all_text(&operator.reply())];
        outputs.extend(
            ["CONFIG GET *", "SLOWLOG GET", "ECHO end"].map(|command| all_text(&operator.run(command))),
        );
        while !outputs[outputs.len() - 1].ends_with(r#""ECHO" "end""#) {
            outputs.push(all_text(&monitor.reply()));
        }
        outputs.extend(["audit.log", "log"].map(|file| fs::read_to_string(dir.path().join(file)).unwrap()));
        assert_eq!(outputs.iter().find(|output| output.contains(part)), None, "{request:?}");
    };
    for (key, part) in keys() {
        for name in [
            "tls-key-file",
            "tls-cert-file",
            "tls-ca-cert-file",
            "cluster-secret-file",
            "dir",
            "tls-keyfile",
            "hz",
        ] {
            check(&["CONFIG", "SET", name, &key], &part);
        }
        check(&["CONFIG", "SET", &key, "tls-key-file"], &part);
        check(&["CONFIG", "SET", &format!("tls-key-file={key}"), "x"], &part);
        check(&["CONFIG", "SETT", "tls-key-file", &key], &part);
        check(&["CONFG", "SET", "tls-key-file", &key], &part);
        check(&["CONFIG", &format!("SET tls-key-file {key}")], &part);
        check(&[&format!("CONFIG SET tls-key-file {key}")], &part);
    }
    for name in ["cluster-secret-file", "requirepass-file", "aclfile", "cluster-secretfile"] {
        check(&["CONFIG", "SET", name, SECRET], SECRET);
    }
    check(&["CONFIG", "SET", "cluster-secret-file", SECRET, "cluster-secret", "0123456789abcdef"], SECRET);
    check(&["CONFIG", "SET", &format!("requirepass={SECRET}"), "x"], SECRET);
}

#[test]
fn a_start_shows_no_misplaced_secret() {
    let (dir, port) = (Scratch::new(), free_port().to_string());
    let output = |args: &[&str]| {
        let end = run_to_end(dir.path(), &[args, &["--port", &port, "--bind", "127.0.0.1"]].concat(), b"");
        format!("{end:?}")
    };
    let check = |name: &str, value: &str, part: &str| {
        fs::write(dir.path().join("file"), format!("{name} {value:?}")).unwrap();
        for error in [
            output(&["file"]),
            output(&[&format!("--{name}={value}")]),
            output(&[&format!("--{name}"), value]),
        ] {
            assert!(!error.contains(part), "{name}: {error}");
        }
    };
    for (key, part) in keys() {
        for name in ["tls-key-file", "tls-cert-file", "tls-keyfile", "requirepass-file", "include"] {
            check(name, &key, &part);
        }
        assert!(!output(&[&key]).contains(&part));
    }
    for name in ["requirepass-file", "cluster-secret-file", "cluster-secretfile"] {
        check(name, SECRET, SECRET);
    }
    check("aclfile", &format!("user a on >{SECRET}"), SECRET);
    let mistyped = dir.path().join("pasword").display().to_string();
    assert!(output(&["--requirepass-file", &mistyped]).contains(&mistyped));
}
