//! Errors about malformed input never repeat a password.

use std::process::Command;

use crate::support::{Scratch, Server, free_port};
use crate::tools::{finish, run_to_end, text};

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
        "disque://u:hunter2%@localhost",
        "disque://u:a/hunter2@localhost",
        "disque://u:hunter2,a@localhost:0",
        "disque:/u:hunter2@localhost:0",
        "disque://localhost?password=hunter2",
    ] {
        let error = disque::client::Config::new(url).expect_err(url);
        assert!(!format!("{error} {error:?}").contains(PASSWORD), "{error}");
        for (program, args) in [(cli, &["-u"][..]), (cli, &["--cluster", "check"]), (benchmark, &["--url"])] {
            let mut command = Command::new(program);
            command.args(args).arg(url);
            let error = finish(command, b"").stderr;
            assert!(!error.is_empty() && !error.contains(PASSWORD), "{args:?}: {error}");
        }
    }
}
