//! Files and standard input in the encodings and with the line endings that editors produce.

use std::fs;
use std::process::Command;

use disque::resp::Value;

use crate::security::tls::{connect_as, file, is_served};
use crate::support::{Scratch, Server, free_port};
use crate::tools::{finish, launch, text, words};

/// Ways to save a text.
const VARIANTS: [fn(&str) -> Vec<u8>; 6] = [
    |text| format!("\u{feff}{text}").into(),
    |text| text.replace('\n', "\r\n").into(),
    |text| text.replace('\n', "\r").into(),
    |text| text.trim_end().into(),
    |text| {
        format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect()
    },
    |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
];

#[test]
fn every_file_of_the_server_is_read_in_every_variant() {
    for (number, variant) in VARIANTS.iter().enumerate() {
        let (dir, tls_port) = (Scratch::new(), free_port());
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), variant(text)).unwrap();
        write(
            "a.conf",
            "# The node's settings\naclfile users\u{a0}\nrequirepass-file\u{a0}password\nmaxclients 77\n",
        );
        write(
            "users",
            "# It's a comment\nuser shop\u{a0}on >pw\u{a0}~shop.* +@all\nuser default on ~* +@all -debug\n",
        );
        write("password", "größe\n");
        write("secret", "0123456789abcdef\n");
        for name in ["server.crt", "server.key"] {
            write(name, &fs::read_to_string(file(name)).unwrap());
        }
        let tls = format!(
            "--tls-port {tls_port} --tls-cert-file server.crt --tls-key-file server.key --tls-auth-clients no"
        );
        let server = launch(dir.path(), |port| {
            words(&format!("a.conf --port {port} --bind 127.0.0.1 --cluster-secret-file secret {tls}"))
        });
        let mut client = server.connect();
        assert_eq!(client.run("AUTH shop pw"), Value::ok(), "variant {number}");
        assert_eq!(client.run("QLEN shop.a"), Value::Int(0));
        assert_eq!(client.run("AUTH größe"), Value::ok());
        assert!(text(&client.run("DEBUG AUDIT")).starts_with("NOPERM"));
        assert_eq!(client.run("CONFIG SET maxclients 78"), Value::ok());
        assert_eq!(client.run("CONFIG REWRITE"), Value::ok());
        let rewritten = fs::read_to_string(dir.path().join("a.conf")).unwrap();
        assert!(
            rewritten.lines().count() == 4 && rewritten.lines().last() == Some("maxclients 78"),
            "{rewritten:?}"
        );
        let mut encrypted = connect_as(tls_port, None, rustls::ALL_VERSIONS);
        assert!(!is_served(&mut encrypted) && !encrypted.conn.is_handshaking(), "it asks for the password");
    }
}

#[test]
fn commands_on_standard_input_are_read_in_every_variant() {
    let server = Server::start(&[]);
    for (variant, mode) in VARIANTS.iter().flat_map(|variant| [(variant, ""), (variant, "--pipe")]) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_disque"));
        command.args(words(&format!("-p {} {mode}", server.port)));
        let outcome = finish(command, &variant("ADDJOB q größe 0\nADDJOB q \"a b\" 0\n"));
        assert_eq!(outcome.code, Some(0), "{outcome:?}");
        assert_eq!(
            crate::tools::bodies(&server.connect().run("GETJOB NOHANG COUNT 9 FROM q")),
            ["größe", "a b"]
        );
    }
    let mut command = Command::new(env!("CARGO_BIN_EXE_disque"));
    command.args(words(&format!("-p {} --pipe", server.port)));
    let outcome = finish(command, b"\xff\xfe\0\0P\0\0\0");
    assert!(outcome.code == Some(1) && outcome.stderr.contains("UTF-32"), "{outcome:?}");
}

#[test]
fn a_user_defined_twice_is_logged_and_a_secret_from_a_file_cannot_be_set() {
    let dir = Scratch::new();
    for (name, text) in [
        ("users", &b"user a on\nuser b on >gr\xf6\xdfe\nuser a off\n"[..]),
        ("password", b"old"),
        ("secret", b"0123456789abcdef"),
    ] {
        fs::write(dir.path().join(name), text).unwrap();
    }
    let files = "--aclfile users --requirepass-file password --cluster-secret-file secret --logfile log";
    let server = launch(dir.path(), |port| words(&format!("--port {port} --bind 127.0.0.1 {files}")));
    assert!(
        fs::read_to_string(dir.path().join("log"))
            .unwrap()
            .contains("user a is defined twice; line 3 replaces line 1")
    );
    assert!(fs::read_to_string(dir.path().join("log")).unwrap().contains("line 2 is not UTF-8"));
    let mut client = server.connect();
    assert_eq!(client.run("AUTH old"), Value::ok());
    for (parameter, name) in [("requirepass", "password"), ("cluster-secret", "secret")] {
        let refusal = text(&client.run(&format!("CONFIG SET {parameter} fedcba9876543210")));
        assert!(
            refusal.contains(&format!("{parameter}-file {}", dir.path().join(name).display())),
            "{refusal}"
        );
    }
    assert_eq!(server.connect().run("AUTH old"), Value::ok());
}

#[test]
fn utf_16_without_a_byte_order_mark_is_named_in_every_file() {
    let dir = Scratch::new();
    let text = Vec::from_iter("loglevel notice\n".encode_utf16().flat_map(u16::to_le_bytes));
    std::fs::write(dir.path().join("file"), text).unwrap();
    for args in [
        &["file"][..],
        &["--aclfile", "file"],
        &["--requirepass-file", "file"],
        &["--cluster-secret-file", "file"],
    ] {
        let outcome = crate::tools::run_to_end(
            dir.path(),
            &[args, &["--port", "0", "--unixsocket", "s"]].concat(),
            b"",
        );
        assert!(
            outcome.code == Some(1) && outcome.stderr.contains("byte order mark"),
            "{args:?}: {outcome:?}"
        );
    }
}
