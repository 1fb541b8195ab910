//! Renewing certificates, refusing unusable ones, and host names for certificates without IP addresses.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use disque::resp::Value;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use crate::cli::cluster::{address, cluster};
use crate::clusters::join;
use crate::security::tls::{connect_as, file, is_served};
use crate::support::{Scratch, Server, free_port};
use crate::tools::{Outcome, finish, launch, run_to_end, signal, text, wait_until, words};

/// Points `data` at a new directory with this certificate and key, as Kubernetes updates a secret volume.
fn mount(dir: &Path, certificate: &str, key: &str) {
    fs::create_dir_all(dir.join(certificate)).unwrap();
    fs::copy(file(&format!("{certificate}.crt")), dir.join(certificate).join("tls.crt")).unwrap();
    fs::copy(file(&format!("{key}.key")), dir.join(certificate).join("tls.key")).unwrap();
    symlink(certificate, dir.join("next")).unwrap();
    fs::rename(dir.join("next"), dir.join("data")).unwrap();
}

const FILES: &str = "--tls-cert-file data/tls.crt --tls-key-file data/tls.key --tls-auth-clients no";

fn start(dir: &Path, more: &str) -> (Server, u16) {
    let tls_port = free_port();
    let args = |port: &str| {
        words(&format!("--port {port} --bind 127.0.0.1 --logfile log --tls-port {tls_port} {FILES} {more}"))
    };
    (launch(dir, args), tls_port)
}

fn log(dir: &Path) -> String {
    fs::read_to_string(dir.join("log")).unwrap()
}

fn presents(port: u16, name: &str) -> bool {
    let mut client = connect_as(port, None, rustls::ALL_VERSIONS);
    assert!(is_served(&mut client));
    client.conn.peer_certificates().unwrap()[0]
        == CertificateDer::from_pem_file(file(&format!("{name}.crt"))).unwrap()
}

fn expiry(http_port: u16) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", http_port)).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).unwrap();
    page.lines()
        .find_map(|line| line.strip_prefix("disque_tls_certificate_expiry_timestamp_seconds "))
        .unwrap()
        .to_owned()
}

#[test]
fn changed_files_are_reloaded_unless_the_certificate_is_invalid() {
    let (scratch, http_port) = (Scratch::new(), free_port());
    let dir = scratch.path();
    mount(dir, "expired", "unusable");
    let (server, port) = start(dir, &format!("--tls-reload-interval 1 --http-port {http_port}"));
    assert!(log(dir).contains("the certificate expired at 2020-01-01"), "{}", log(dir));
    assert_eq!(expiry(http_port), "1577836800");
    mount(dir, "server", "server");
    wait_until("the certificate is reloaded", || expiry(http_port) == "4733510400");
    assert!(presents(port, "server"));

    mount(dir, "future", "unusable");
    wait_until("it is refused", || log(dir).contains("is not valid before 2119-01-01"));
    mount(dir, "expired", "unusable");
    signal(&server, "HUP");
    wait_until("it is refused", || log(dir).contains("keep the certificates"));
    assert!(text(&server.connect().run("CONFIG SET tls-cert-file data/tls.crt")).contains("expired"));
    assert!(presents(port, "server"));
    mount(dir, "renewed", "renewed");
    wait_until("the next one is reloaded", || presents(port, "renewed"));
}

#[test]
fn the_expiry_includes_the_authority_that_has_signed_the_certificate() {
    let (scratch, http_port) = (Scratch::new(), free_port());
    let dir = scratch.path();
    let trust = |names: &[&str]| {
        let files = names.iter().map(|name| fs::read(file(&format!("{name}.crt"))).unwrap());
        fs::write(dir.join("ca.new"), files.collect::<Vec<_>>().concat()).unwrap();
        fs::rename(dir.join("ca.new"), dir.join("ca.crt")).unwrap();
    };
    mount(dir, "outliving", "outliving");
    trust(&["stranger", "lapsed-authority"]);
    let (server, _) =
        start(dir, &format!("--tls-ca-cert-file ca.crt --tls-reload-interval 1 --http-port {http_port}"));
    let check = || cluster(&["check", &address(&server)]);
    assert_eq!(expiry(http_port), "1577836800");
    wait_until("check names the file", || check().1.contains("Renew tls-ca-cert-file"));
    // Neither the earlier certificate of a renewed authority counts, nor an expired one that has signed nothing.
    trust(&["lapsed-authority", "renewed-authority", "expired"]);
    wait_until("the authority is reloaded", || expiry(http_port) == "4417977600");
    wait_until("all is well", || check().0 == Some(0));
}

#[test]
fn errors_name_what_is_wrong_with_a_certificate() {
    for (certificate, key, cause) in [
        ("version-1", "unusable", "X.509 version 1"),
        ("p521", "p521", "P-521 is not supported"),
        ("server", "p521", "this kind of key is not supported"),
        ("server", "renewed", "do not fit together"),
    ] {
        let dir = Scratch::new();
        mount(dir.path(), certificate, key);
        let args = format!("--port 0 --bind 127.0.0.1 --tls-port {} {FILES}", free_port());
        let outcome = run_to_end(dir.path(), &args.split(' ').collect::<Vec<_>>(), b"");
        assert!(outcome.code == Some(1) && outcome.stderr.contains(cause), "{outcome:?}");
    }
}

fn cli(args: &str) -> Outcome {
    let mut command = Command::new(env!("CARGO_BIN_EXE_disque"));
    command.args(words(args)).current_dir(file(""));
    finish(command, b"")
}

#[test]
fn a_ca_certificate_is_explained_and_refused_handshakes_are_logged_at_a_limited_rate() {
    let dir = Scratch::new();
    mount(dir.path(), "self-signed-ca", "unusable");
    let (server, port) = start(dir.path(), "");
    assert!(log(dir.path()).contains("CA:TRUE"));
    let outcome = cli(&format!("-h localhost -p {port} --cacert self-signed-ca.crt PING"));
    assert!(outcome.stderr.contains("CA:TRUE"), "{outcome:?}");
    for _ in 0..50 {
        assert!(!is_served(&mut connect_as(port, None, rustls::ALL_VERSIONS)));
    }
    assert_eq!(text(&server.connect().run("PING")), "PONG");
    let lines = log(dir.path()).matches("a TLS handshake has failed").count();
    assert!((1..10).contains(&lines), "{}", log(dir.path()));
}

#[test]
fn tools_reach_all_nodes_whose_certificates_have_only_a_name() {
    let ports = [free_port(), free_port()];
    let dirs = [Scratch::new(), Scratch::new()];
    let _servers = [0, 1].map(|node| {
        mount(dirs[node].path(), "dns-only", "dns-only");
        let args = format!("--port 0 --tls-port {} --tls-cert-file data/tls.crt --tls-key-file data/tls.key --tls-auth-clients no", ports[node]);
        let mut command = Command::new(crate::tools::PROGRAM);
        command.args(words(&format!("{args} --bind 127.0.0.1 --logfile log"))).current_dir(dirs[node].path());
        Server { port: ports[node], child: command.spawn().unwrap(), dir: Scratch::new() }
    });
    let at = |node: usize, command: &str| {
        cli(&format!("--cacert dns-authority.crt -h localhost -p {} {command}", ports[node]))
    };
    wait_until("both answer", || [0, 1].iter().all(|node| at(*node, "PING").code == Some(0)));
    let created = cli(&format!(
        "--cacert dns-authority.crt --cluster create localhost:{} localhost:{}",
        ports[0], ports[1]
    ));
    assert_eq!(created.code, Some(0), "{created:?}");
    let info = || cli(&format!("--cacert dns-authority.crt --cluster info --json localhost:{}", ports[0]));
    let checked = || cli(&format!("--cacert dns-authority.crt --cluster check localhost:{}", ports[0]));
    assert!(!checked().stdout.contains("certificate"), "{:?}", checked());
    assert!(info().stdout.contains(&format!("127.0.0.1:{}", ports[1])), "{:?}", info());

    at(1, "CONFIG SET cluster-announce-hostname localhost");
    wait_until("the other node has the name", || {
        at(0, "HELLO").stdout.contains(&format!("localhost\n{}", ports[1]))
    });
    assert!(info().stdout.contains(&format!("localhost:{}", ports[1])), "{:?}", info());
    assert!(!checked().stdout.contains("certificate"), "{:?}", checked());
}

#[test]
fn an_announced_hostname_spreads_and_can_be_withdrawn() {
    let first = Server::start(&[]);
    let second = Server::start(&["--cluster-announce-hostname", "two.example"]);
    let names = |server: &Server| {
        format!("{:?}", server.connect().run("HELLO")).contains(&format!("{:?}", Value::bulk("two.example")))
    };
    assert!(names(&second) && !names(&first));
    join([&first, &second]);
    wait_until("the name has spread", || names(&first));
    let mut operator = second.connect();
    operator.send(&["CONFIG", "SET", "cluster-announce-hostname", ""]);
    assert_eq!(operator.reply(), Value::ok());
    wait_until("the name is withdrawn", || !names(&first));
}

#[test]
fn tls_clients_and_tools_get_the_tls_ports_of_nodes_that_have_both() {
    let dirs = [Scratch::new(), Scratch::new()];
    let [(first, first_tls), (second, second_tls)] = [0, 1].map(|node| {
        mount(dirs[node].path(), "dns-only", "dns-only");
        start(dirs[node].path(), "")
    });
    let secure = |command: &str| cli(&format!("--cacert dns-authority.crt {command}"));
    let created = secure(&format!("--cluster create localhost:{first_tls} localhost:{second_tls}"));
    assert_eq!(created.code, Some(0), "{created:?}");
    let has_ports = |hello: String, ports: [u16; 2]| {
        ports.iter().all(|port| hello.lines().any(|line| line == port.to_string()))
    };
    let hello = || secure(&format!("-h localhost -p {first_tls} HELLO")).stdout;
    wait_until("HELLO has the TLS ports", || has_ports(hello(), [first_tls, second_tls]));
    assert!(has_ports(cli(&format!("-p {} HELLO", first.port)).stdout, [first.port, second.port]));
    let info = secure(&format!("--cluster info localhost:{first_tls}"));
    assert!(
        info.stdout.contains(&format!(":{second_tls}")) && !info.stdout.contains("unreachable"),
        "{info:?}"
    );
    assert_eq!(second.connect().run("CONFIG SET cluster-announce-tls-port 443"), Value::ok());
    wait_until("HELLO has the announced port", || has_ports(hello(), [first_tls, 443]));
}
