//! Encrypted connections, with the certificates of `tests/tls`: who may connect, in which versions, and that it holds up nobody.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::process::{Command, Stdio};
use std::sync::Arc;

use disque::client::{Client, Config, GetOptions};
use disque::resp::{self, Reply, Value};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion};

use crate::storage::aof_files::{set_clock, start_with_fake_clock};
use crate::support::{PATIENCE, Scratch, Server, free_port, lacks, request};
use crate::tools::{info_number, run_to_end, signal, wait_until};

pub fn file(name: &str) -> String {
    format!("{}/tests/tls/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// A server with a port for encrypted connections.
fn start(more: &[&str]) -> (Server, u16) {
    let port = free_port();
    let (certificate, key) = (file("server.crt"), file("server.key"));
    let args = ["--tls-port", &port.to_string(), "--tls-cert-file", &certificate, "--tls-key-file", &key];
    (Server::start(&[&args, more].concat()), port)
}

pub type Encrypted = StreamOwned<ClientConnection, TcpStream>;

/// Connects, showing a certificate or none. What goes wrong is told by the first use.
pub fn connect_as(
    port: u16,
    certificate: Option<&str>,
    versions: &[&'static SupportedProtocolVersion],
) -> Encrypted {
    connect_with(port, &client_config(certificate, versions))
}

/// Returns the settings of a client. Connections that share them try to resume their sessions.
#[expect(deprecated, reason = "the cryptography is that of the server: see net/security/certificates")]
fn client_config(
    certificate: Option<&str>,
    versions: &[&'static SupportedProtocolVersion],
) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_file(file("authority.crt")).expect("it is there"))
        .expect("it is good");
    let builder = ClientConfig::builder_with_protocol_versions(versions).with_root_certificates(roots);
    let config = match certificate {
        Some(name) => {
            let chain =
                vec![CertificateDer::from_pem_file(file(&format!("{name}.crt"))).expect("it is there")];
            let key = PrivateKeyDer::from_pem_file(file(&format!("{name}.key"))).expect("it is there");
            builder.with_client_auth_cert(chain, key).expect("they fit")
        }
        None => builder.with_no_client_auth(),
    };
    Arc::new(config)
}

fn connect_with(port: u16, config: &Arc<ClientConfig>) -> Encrypted {
    let name = ServerName::try_from("localhost").expect("it is a name");
    let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("the server accepts connections");
    socket.set_read_timeout(Some(PATIENCE)).expect("a timeout can be set");
    socket.set_nodelay(true).expect("an option can be set");
    StreamOwned::new(ClientConnection::new(Arc::clone(config), name).expect("the settings are right"), socket)
}

fn connect(port: u16) -> Encrypted {
    connect_as(port, None, rustls::ALL_VERSIONS)
}

/// Sends a command and reads its reply; the error if the connection is refused.
fn ask(connection: &mut Encrypted, words: &[&[u8]]) -> std::io::Result<Reply> {
    connection.write_all(&request(words))?;
    replies(connection, 1).map(|mut all| all.remove(0))
}

fn replies(connection: &mut Encrypted, count: usize) -> std::io::Result<Vec<Reply>> {
    let (mut buffer, mut replies) = (Vec::new(), Vec::new());
    while replies.len() < count {
        let mut chunk = vec![0; 256 * 1024];
        let n = connection.read(&mut chunk)?;
        if n == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        buffer.extend_from_slice(&chunk[..n]);
        while let Some((reply, len)) = resp::decode_reply(&buffer).expect("the server speaks RESP") {
            buffer.drain(..len);
            replies.push(reply);
        }
    }
    Ok(replies)
}

pub fn is_served(connection: &mut Encrypted) -> bool {
    matches!(ask(connection, &[b"PING"]), Ok(Reply::Status(text)) if text == b"PONG")
}

#[test]
fn pipelines_large_bodies_and_blocking_work_over_tls() {
    let (server, port) = start(&["--tls-auth-clients", "no"]);
    for (version, later) in [(&rustls::version::TLS12, "one"), (&rustls::version::TLS13, "other")] {
        let mut client = connect_as(port, None, &[version]);
        let pipeline: Vec<u8> = (0..5000).flat_map(|n| request(&["ECHO", &format!("{n}")])).collect();
        client.write_all(&pipeline).expect("the server reads");
        let echo = replies(&mut client, 5000).expect("all is answered");
        assert_eq!(echo.len(), 5000);
        let body: Vec<u8> = (0..5_000_000_u32).map(|n| (n >> 8) as u8).collect();
        assert!(matches!(
            ask(&mut client, &[b"ADDJOB", b"q", &body, b"0"]),
            Ok(Reply::Status(_) | Reply::Text(_))
        ));
        let job = ask(&mut client, &[b"GETJOB", b"FROM", b"q"]).expect("it is delivered");
        let Reply::Array(jobs) = &job else { panic!("no jobs") };
        let Reply::Array(fields) = &jobs[0] else { panic!("no job") };
        assert!(fields[2] == Reply::Text(body), "the body is the same");
        // A client that waits is woken.
        client.write_all(&request(&["GETJOB", "FROM", later])).expect("it is sent");
        client.flush().expect("it is sent");
        let mut other = server.connect();
        wait_until("it waits", || info_number(&mut other, "blocked_clients") == 1);
        assert!(matches!(other.run(&format!("ADDJOB {later} x 0")), Value::Status(_)));
        assert_eq!(replies(&mut client, 1).expect("a job comes").len(), 1);
    }
}

#[test]
fn only_clients_with_a_certificate_of_the_authority_get_in() {
    let authority = file("authority.crt");
    let (server, port) = start(&["--tls-ca-cert-file", &authority]);
    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        let versions = [version];
        assert!(is_served(&mut connect_as(port, Some("client"), &versions)));
        for stranger in [None, Some("intruder")] {
            assert!(!is_served(&mut connect_as(port, stranger, &versions)), "{stranger:?}");
        }
    }
    let mut operator = server.connect();
    assert_eq!(operator.run("CONFIG SET tls-auth-clients optional"), Value::ok());
    assert!(is_served(&mut connect(port)));
    assert!(!is_served(&mut connect_as(port, Some("intruder"), rustls::ALL_VERSIONS)));
}

#[test]
fn a_config_set_that_fails_leaves_the_tls_settings_as_they_were() {
    let (server, port) = start(&["--tls-ca-cert-file", &file("authority.crt")]);
    let mut operator = server.connect();
    let before = operator.run("CONFIG GET tls-*");
    for pairs in [
        "dir missing tls-auth-clients no",
        "tls-auth-clients no dir missing",
        "tls-auth-clients no cluster-secret-file missing",
    ] {
        assert!(matches!(operator.run(&format!("CONFIG SET {pairs}")), Value::Error(_)), "{pairs}");
        assert!(!is_served(&mut connect(port)), "{pairs}");
        assert_eq!(operator.run("CONFIG GET tls-*"), before, "{pairs}");
    }
}

#[test]
fn versions_that_were_not_asked_for_are_refused() {
    let (server, port) = start(&["--tls-auth-clients", "no", "--tls-protocols", "TLSv1.3"]);
    assert!(!is_served(&mut connect_as(port, None, &[&rustls::version::TLS12])));
    assert!(is_served(&mut connect_as(port, None, &[&rustls::version::TLS13])));
    assert_eq!(server.connect().run("CONFIG SET tls-protocols TLSv1.2"), Value::ok());
    assert!(is_served(&mut connect_as(port, None, &[&rustls::version::TLS12])));
    if lacks("openssl") {
        return;
    }
    for old in ["-tls1", "-tls1_1"] {
        let address = format!("127.0.0.1:{port}");
        let openssl = Command::new("openssl")
            .args(["s_client", old, "-cipher", "ALL:@SECLEVEL=0", "-connect", &address])
            .stdin(Stdio::null())
            .output();
        assert!(!openssl.expect("it is installed").status.success(), "{old}");
    }
}

#[test]
fn only_valid_certificates_are_loaded_at_run_time() {
    let (server, port) = start(&["--tls-auth-clients", "no", "--tls-reload-interval", "0"]);
    let mut operator = server.connect();
    let shown = || {
        let mut client = connect(port);
        assert!(is_served(&mut client));
        client.conn.peer_certificates().expect("the server shows one")[0].clone()
    };
    let certificate = |name: &str| CertificateDer::from_pem_file(file(name)).expect("it is there");
    let mut old = connect(port);
    assert!(is_served(&mut old));
    let set = |operator: &mut crate::support::Connection, cert: &str, key: &str| {
        operator.send(&["CONFIG", "SET", "tls-cert-file", &file(cert), "tls-key-file", &file(key)]);
        operator.reply()
    };
    for (cert, key) in
        [("renewed.crt", "server.key"), ("missing.crt", "server.key"), ("server.key", "server.key")]
    {
        assert!(matches!(set(&mut operator, cert, key), Value::Error(_)), "{cert}");
        assert_eq!(shown(), certificate("server.crt"));
    }
    assert_eq!(set(&mut operator, "renewed.crt", "renewed.key"), Value::ok());
    assert_eq!(shown(), certificate("renewed.crt"));
    assert!(is_served(&mut old), "connections that are open stay");
    // The same files with other contents, as tools that renew certificates leave them.
    let put = |whose: &str| {
        for end in ["crt", "key"] {
            let to = server.dir.path().join(format!("now.{end}"));
            std::fs::copy(file(&format!("{whose}.{end}")), to).expect("it can be copied");
        }
    };
    put("renewed");
    assert_eq!(operator.run("CONFIG SET tls-key-file now.key tls-cert-file now.crt"), Value::ok());
    put("server");
    assert_eq!(shown(), certificate("renewed.crt"));
    signal(&server, "HUP");
    wait_until("the files were read again", || shown() == certificate("server.crt"));
}

#[test]
fn hundreds_of_handshakes_do_not_block_other_clients() {
    const CLIENTS: usize = 300;
    let (server, port) = start(&["--tls-auth-clients", "no"]);
    let mut plain = server.connect();
    let mut clients: Vec<Encrypted> = (0..CLIENTS).map(|_| connect(port)).collect();
    // All greetings are there before the first is answered.
    let frozen = crate::tools::freeze(&server);
    for client in &mut clients {
        client.conn.write_tls(&mut client.sock).expect("the socket takes it");
    }
    drop(frozen);
    // Somebody else is answered long before all of them are.
    assert_eq!(plain.run("PING"), Value::status("PONG"));
    for client in &mut clients {
        assert!(is_served(client));
    }
    let turns = info_number(&mut plain, "loop_turns");
    assert!(turns as usize > CLIENTS / 4, "{turns} turns began {CLIENTS} connections, four in each at most");
}

#[test]
fn the_client_for_rust_and_the_command_line_speak_tls() {
    let authority = file("authority.crt");
    let (server, port) = start(&["--tls-ca-cert-file", &authority]);
    let (certificate, key) = (file("client.crt"), file("client.key"));
    let address = format!("disques://localhost:{port}");
    let config = Config::new(&address).expect("it is an address").authorities(&authority).rounds(1);
    assert!(Client::new(config.clone()).add_job("q", "x").is_err(), "the server asks for a certificate");
    let mut client = Client::new(config.certificate(&certificate, &key));
    client.add_job("q", "x").expect("it is added");
    let jobs = client.get_jobs(&["q"], GetOptions::new()).expect("it is delivered");
    assert_eq!(jobs[0].body, b"x");
    let run = |more: &[&str]| {
        let program = Command::new(env!("CARGO_BIN_EXE_disque")).args(["-u", &address]).args(more).output();
        let output = program.expect("the program was built");
        (output.status.code(), String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let trusting = ["--cacert", &authority, "--cert", &certificate, "--key", &key];
    assert_eq!(run(&[&trusting[..], &["PING"]].concat()), (Some(0), "PONG".to_owned()));
    assert_eq!(
        run(&["--cert", &certificate, "--key", &key, "PING"]).0,
        Some(3),
        "the system knows no such authority"
    );
    drop(server);
}

#[test]
fn the_benchmark_speaks_tls_and_logs_in() {
    let (server, port) = start(&["--tls-ca-cert-file", &file("authority.crt")]);
    let mut operator = server.connect();
    assert_eq!(operator.run("ACL SETUSER bench on >secret ~* +@all"), Value::ok());
    let run = |password: &str, authority: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_disque-benchmark"));
        command.args(["cycle", "--count", "256", "--connections", "2", "--window", "64", "--body", "100000"]);
        command.args([
            "--url",
            &format!("disques://bench:{password}@localhost:{port}"),
            "--cacert",
            &file(authority),
        ]);
        command.args(["--cert", &file("client.crt"), "--key", &file("client.key")]);
        crate::tools::finish(command, b"")
    };
    let done = run("secret", "authority.crt");
    assert_eq!(done.code, Some(0), "{done:?}");
    assert!(run("wrong", "authority.crt").stderr.contains("WRONGPASS"));
    assert!(run("secret", "stranger.crt").stderr.contains("UnknownIssuer"));
}

#[test]
fn a_server_that_serves_tls_alone_says_what_it_needs() {
    let dir = crate::support::Scratch::new();
    let port = free_port().to_string();
    let refused = run_to_end(dir.path(), &["--port", "0", "--tls-port", &port], b"");
    assert_eq!(refused.code, Some(1));
    assert!(refused.stderr.contains("tls-cert-file"), "{}", refused.stderr);
    let (certificate, key) = (file("server.crt"), file("server.key"));
    let args = ["--port", "0", "--tls-port", &port, "--tls-cert-file", &certificate, "--tls-key-file", &key];
    let refused = run_to_end(dir.path(), &args, b"");
    assert!(refused.stderr.contains("tls-auth-clients no"), "{}", refused.stderr);
}

#[test]
fn an_earlier_session_does_not_admit_a_certificate_that_has_expired() {
    /// When the certificates of the tests expire, in Unix seconds.
    const EXPIRY: i64 = 4_733_510_400;
    if lacks("faketime") {
        return;
    }
    let until_expiry = EXPIRY - std::time::UNIX_EPOCH.elapsed().expect("it is past").as_secs() as i64;
    for auth in ["yes", "optional"] {
        let (dir, port) = (Scratch::new(), free_port());
        for name in ["server.crt", "server.key", "authority.crt"] {
            std::fs::copy(file(name), dir.path().join(name)).expect("it is there");
        }
        let files = "--tls-cert-file server.crt --tls-key-file server.key --tls-ca-cert-file authority.crt";
        set_clock(dir.path(), until_expiry - 600);
        let _server = start_with_fake_clock(
            dir.path(),
            &format!("--tls-port {port} --tls-auth-clients {auth} {files}"),
        );
        let clients = [&rustls::version::TLS12, &rustls::version::TLS13]
            .map(|version| client_config(Some("client"), &[version]));
        let served = || clients.each_ref().map(|client| is_served(&mut connect_with(port, client)));
        assert_eq!([served(), served()], [[true; 2]; 2], "{auth}");
        set_clock(dir.path(), until_expiry + 600);
        assert_eq!(served(), [false; 2], "{auth}");
    }
}

#[test]
fn sessions_are_resumed_where_no_certificate_is_checked() {
    let (_server, port) = start(&["--tls-auth-clients", "no"]);
    let client = client_config(None, rustls::ALL_VERSIONS);
    for kind in [rustls::HandshakeKind::Full, rustls::HandshakeKind::Resumed] {
        let mut connection = connect_with(port, &client);
        assert!(is_served(&mut connection));
        assert_eq!(connection.conn.handshake_kind(), Some(kind));
    }
}
