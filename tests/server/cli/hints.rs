//! The programs name the remedy for common mistakes.

use std::process::Command;

use crate::cli::stuck_and_failed::disque;
use crate::http::endpoints::Http;
use crate::http::statistics::fetch;
use crate::security::tls::file;
use crate::support::{Scratch, Server, free_port};
use crate::tools::{run_to_end, wait_until};

#[test]
fn a_forgotten_timeout_and_a_cluster_action_without_dashes_are_named() {
    let server = Server::start(&[]);
    for line in ["ADDJOB q b", "ADDJOB q b DELAY 5", "ADDJOB q b ASYNC"] {
        let (code, said) = disque(&line.split(' ').collect::<Vec<_>>(), &server);
        assert!(code == Some(1) && said.contains("The timeout is missing."), "{line}: {said}");
    }
    assert!(!disque(&["ADDJOB", "q", "b", "0", "RETY", "5"], &server).1.contains("timeout is missing"));
    assert!(
        disque(&["cluster", "check", "a:1"], &server)
            .1
            .ends_with("Did you mean: disque --cluster check a:1\n")
    );
    assert!(!disque(&["cluster", "nonsense"], &server).1.contains("--cluster"));
}

#[test]
fn a_port_that_speaks_another_protocol_is_named() {
    let (tls_port, certificate, key) = (free_port(), file("server.crt"), file("server.key"));
    let http = Http::start(&[
        "--tls-port",
        &tls_port.to_string(),
        "--tls-cert-file",
        &certificate,
        "--tls-key-file",
        &key,
        "--tls-auth-clients",
        "no",
    ]);
    for (port, hint) in [(tls_port, "This port speaks TLS."), (http.port, "This port speaks HTTP")] {
        for protocol in ["-2", "-3"] {
            let run = Command::new(env!("CARGO_BIN_EXE_disque"))
                .args([protocol, "-p", &port.to_string(), "PING"])
                .output();
            let said = String::from_utf8_lossy(&run.expect("the client runs").stderr).into_owned();
            assert!(said.contains(hint) && !said.contains("This starts one"), "{said}");
        }
    }
}

#[test]
fn a_comment_after_a_setting_is_named() {
    let dir = Scratch::new();
    let outcome = run_to_end(dir.path(), &["-"], b"appendonly yes # don't lose jobs\n");
    assert!(outcome.stderr.contains("write the # comment on a line of its own"), "{}", outcome.stderr);
}

#[test]
fn a_server_with_only_a_tls_port_says_that_it_is_ready() {
    let (port, certificate, key) = (free_port().to_string(), file("server.crt"), file("server.key"));
    let dir = Scratch::new();
    let mut server = Command::new(env!("CARGO_BIN_EXE_disque-server"))
        .args(["--port", "0", "--tls-port", &port, "--tls-cert-file", &certificate, "--tls-key-file", &key])
        .args(["--tls-auth-clients", "no", "--bind", "127.0.0.1", "--logfile", "log"])
        .current_dir(dir.path())
        .spawn()
        .expect("the server runs");
    let log = || std::fs::read_to_string(dir.path().join("log")).unwrap_or_default();
    wait_until("it has started", || log().contains("Encrypted connections are accepted"));
    server.kill().and_then(|()| server.wait()).expect("it can be ended");
    assert!(log().contains(&format!("ready to accept connections on port {port}")), "{}", log());
}

#[test]
fn the_id_in_a_workers_log_leads_to_the_dead_letter() {
    let [first, second] = Http::cluster(&[]);
    let mut worker = second.server.connect();
    worker.run("ADDJOB mail x 0 REPLICATE 1");
    let id = fetch(&mut worker, "mail");
    assert_eq!(disque(&["--cluster", "failed", &id], &first.server).0, Some(0));
    worker.run(&format!("NACK {id} DEAD REASON KeyError"));
    let letter = fetch(&mut worker, "mail.dead");
    assert!(
        disque(&["SHOW", &id], &second.server)
            .1
            .contains(&format!("is now a dead letter. To see it: SHOW {letter}"))
    );
    let (code, said) = disque(&["--cluster", "failed", &id, "--wait", "5"], &first.server);
    assert!(code == Some(1) && said.contains(&letter) && said.contains("KeyError"), "{said}");
}

#[test]
fn a_wrong_duration_or_option_is_named() {
    let server = Server::start(&[]);
    let said = |line: &str| disque(&Vec::from_iter(line.split(' ')), &server).1;
    for line in [
        "ADDJOB q b 0 DELAY 1mo",
        "ADDJOB q b 0 RETRY 5 ttl 1mo",
        "GETJOB TIMEOUT 1mo FROM q",
        "PAUSE q out FOR 1mo",
        "CRON SET a @daily QUEUE q BODY x KEEP 1mo",
    ] {
        assert!(said(line).contains("'1mo' is not a duration. The units are ms, s, m, h, d and w"), "{line}");
    }
    assert!(!said("ADDJOB q b 0 TTL 0").contains("duration"));
    assert!(said("CRON SET a @daily QUEUE q BODY x TIMEZONE UTC").contains("'TIMEZONE'"));
}
