//! Attacks on servers that are configured as the manual shows it. Each test also shows that the same way is open to those who may.
//!
//! A node closes a link at its first bad frame, so each frame needs a handshake of its own. `DISQUE_ATTACKS=100000` sends so
//! many frames of each sort, which takes minutes. `bus::session_tests` always tries 100,000 on the code that opens them.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpStream};

use disque::bus::{
    ClusterSecrets, FrameReader, FrameWriter, Header, MAX_FRAME_LEN, Message, Notice, Session,
};
use disque::resp::Value;
use disque::types::{JobId, NodeId, UnixMillis};
use rustls::ALL_VERSIONS;

use crate::budget::sized;
use crate::security::hardened::{Hardened, SECRET};
use crate::security::tls::{Encrypted, connect_as, file, is_served};
use crate::support::PATIENCE;
use crate::tools::{text, wait_until};

fn plain(port: u16) -> TcpStream {
    let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("it listens");
    socket.set_read_timeout(Some(PATIENCE)).expect("a timeout can be set");
    socket
}

/// Sends bytes, and reads until the server closes the connection, which it must.
fn last_words(mut stream: impl Read + Write, bytes: &[u8]) -> String {
    let mut heard = Vec::new();
    let end = stream.write_all(bytes).and_then(|()| stream.read_to_end(&mut heard));
    assert!(!end.is_err_and(|error| error.kind() == ErrorKind::WouldBlock), "the connection stays open");
    String::from_utf8_lossy(&heard).into_owned()
}

fn next_frame(link: &mut Encrypted) -> Vec<u8> {
    let (mut reader, mut byte) = (FrameReader::new(MAX_FRAME_LEN), [0]);
    loop {
        link.read_exact(&mut byte).expect("the node answers");
        reader.feed(&byte);
        if let Some(frame) = reader.next_frame().expect("it sends frames") {
            return frame.to_vec();
        }
    }
}

/// Opens a link with the certificate of a node, and seals a message for it without sending it.
fn sealed(port: u16, secret: &str, header: &Header, message: &Message<'_>) -> (Encrypted, Vec<u8>) {
    let mut link = connect_as(port, Some("server"), ALL_VERSIONS);
    let mut output = FrameWriter::new();
    let secrets = ClusterSecrets::new([secret.as_bytes()]).expect("there is one");
    let mut session = Session::opening(secrets, true, [7; 23], &mut output);
    assert!(output.push_message(header, message, UnixMillis(0)));
    let greeting = output.bytes().to_vec();
    output.consume(greeting.len());
    link.write_all(&greeting).expect("the node reads");
    session.admit(&mut next_frame(&mut link), &mut output).expect("it says its nonce");
    (link, output.bytes().to_vec())
}

/// Sends a forged, an altered, a replayed and a reflected frame. The node must close the link at each of them.
fn send_a_frame_of_each_sort(port: u16, header: &Header, harm: &Message<'_>, round: usize) {
    let ping = Message::Ping { gossip: Vec::new() };

    let (link, forged) = sealed(port, &format!("{round:032}"), header, harm);
    last_words(link, &forged);

    // Each byte behind signature and length in turn, each time in another way.
    let (link, genuine) = sealed(port, SECRET, header, harm);
    let (mut altered, places) = (genuine.clone(), genuine.len() - 8);
    altered[8 + round % places] ^= 1 + (round / places % 255) as u8;
    last_words(link, &altered);

    // From another link, or from the same one.
    let (link, own) = sealed(port, SECRET, header, &ping);
    last_words(link, &if round.is_multiple_of(2) { genuine } else { own.repeat(2) });

    let (mut link, frame) = sealed(port, SECRET, header, &ping);
    link.write_all(&frame).expect("the node reads");
    let reflected = next_frame(&mut link);
    last_words(link, &reflected);
}

#[test]
fn no_frame_in_the_stolen_name_of_a_member_deletes_a_job() {
    let (node, member) = (Hardened::start(&[]), Hardened::start(&[]));
    let mut operator = node.operator();
    node.meet(&member);
    wait_until("they are a cluster", || {
        operator.info("cluster_size") == 2 && operator.info("cluster_links_tls") == 2
    });
    let job = JobId::parse(text(&operator.run("ADDJOB q x 0 REPLICATE 1")).as_bytes()).expect("it was added");
    let sender =
        NodeId::parse(text(&member.operator().run("CLUSTER MYID")).as_bytes()).expect("it has a name");
    let header =
        Header { sender, ip: None, port: member.server.port, bus_port: None, leaving: false, features: None };
    let delete = Message::Notice { job, notice: Notice::DelJob };
    let port = node.server.port + 10_000;

    let mut unsealed = FrameWriter::new();
    assert!(unsealed.push_message(&header, &delete, UnixMillis(0)));
    last_words(plain(port), unsealed.bytes());
    last_words(connect_as(port, Some("server"), ALL_VERSIONS), unsealed.bytes());
    assert_eq!(operator.info("cluster_links_cut_distrusted"), 2);
    let rounds = std::env::var("DISQUE_ATTACKS")
        .map_or(sized(20, 200), |rounds| rounds.parse().expect("DISQUE_ATTACKS is a number"));
    (0..rounds).for_each(|round| send_a_frame_of_each_sort(port, &header, &delete, round));
    // An altered frame may be refused for its version or its cluster before its seal is looked at.
    assert!(operator.info("cluster_links_cut_distrusted") >= 2 + 3 * rounds as u64);
    assert_eq!(operator.run("QLEN q"), Value::Int(1));

    let (link, genuine) = sealed(port, SECRET, &header, &delete);
    last_words(link, &genuine);
    assert_eq!(operator.run("QLEN q"), Value::Int(1), "a second process is refused while the member is live");
    drop(member);
    let (mut link, genuine) = sealed(port, SECRET, &header, &delete);
    link.write_all(&genuine).expect("the node reads");
    wait_until("certificate and secret together delete it", || operator.run("QLEN q") == Value::Int(0));
}

#[test]
fn a_node_with_any_wrong_credential_cannot_join() {
    let certificate = |name: &str| {
        vec![
            "--tls-cert-file".to_owned(),
            file(&format!("{name}.crt")),
            "--tls-key-file".to_owned(),
            file(&format!("{name}.key")),
        ]
    };
    let option = |name: &str, value: &str| vec![format!("--{name}"), value.to_owned()];
    for (args, why) in [
        (certificate("impostor"), "UnknownIssuer"),
        (certificate("client"), "TLS has failed"),
        (option("tls-cluster", "no"), "TLS has failed"),
        (option("cluster-auth", "off"), "has not proved"),
        (option("cluster-name", "staging"), "another cluster-name"),
    ] {
        let node = Hardened::start(&[]);
        let seed = format!("127.0.0.1:{}", node.server.port);
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        let joining = Hardened::start(&[&args[..], &["--cluster-seeds", &seed]].concat());
        wait_until(why, || node.log().contains(why));
        assert_eq!(node.operator().info("cluster_size"), 1, "{args:?}");
        drop(joining);
        let met = Hardened::start(&args);
        let meeting = Hardened::start(&[]);
        meeting.meet(&met);
        wait_until("one of them refuses", || {
            (met.log() + &meeting.log()).contains("closing a link between nodes")
        });
        assert_eq!(meeting.operator().info("cluster_size"), 1, "{args:?}");
    }
}

#[test]
fn a_client_needs_tls_a_certificate_a_password_and_permission() {
    let node = Hardened::start(&[]);
    assert!(!last_words(plain(node.server.port), b"AUTH operator CHANGE-ME-1\r\n").contains("OK"));
    for stranger in [None, Some("intruder")] {
        let client = connect_as(node.server.port, stranger, ALL_VERSIONS);
        assert_eq!(last_words(client, b"AUTH operator CHANGE-ME-1\r\n"), "", "{stranger:?}");
    }
    assert!(!is_served(&mut connect_as(node.server.port, Some("client"), ALL_VERSIONS)));
    let mut shop = node.log_in("shop", "CHANGE-ME-2");
    assert!(text(&shop.run("ADDJOB shop.orders x 0")).starts_with("D-"));
    for command in ["ADDJOB other x 0", "GETJOB FROM shop.orders"] {
        assert!(text(&shop.run(command)).starts_with("NOPERM"), "{command}");
    }
    assert!(text(&node.operator().run("DEBUG FLUSHALL")).starts_with("ERR unknown command"));
    assert_eq!(node.operator().run("QLEN shop.orders"), Value::Int(1));
}

#[test]
fn failed_logins_are_logged_and_reveal_no_user_names() {
    let node = Hardened::start(&[]);
    let mut client = node.connect();
    for guess in
        ["AUTH shop CHANGE-ME-1", "AUTH nobody CHANGE-ME-2", "HELLO 3 AUTH shop x", "HELLO 3 AUTH default x"]
    {
        assert_eq!(text(&client.run(guess)), "WRONGPASS invalid username-password pair or user is disabled.");
    }
    assert!(text(&client.run("QLEN shop.orders")).starts_with("NOAUTH"));
    assert!(matches!(node.operator().run("ACL LOG"), Value::Array(entries) if entries.len() == 4));
}

#[test]
fn https_needs_a_certificate_and_a_user_for_all_but_health() {
    let node = Hardened::start(&["--http-commands", "yes"]);
    let request = |path: &str, token: &str| {
        format!(
            "GET {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\nConnection: close\r\n\r\n"
        )
    };
    let connect = |certificate| connect_as(node.http_port, certificate, ALL_VERSIONS);
    let operator = "operator:CHANGE-ME-1";
    for (certificate, path, token, status) in [
        (None, "/health/live", "none", Some("200")),
        (None, "/metrics", operator, Some("403")),
        (None, "/ping", operator, Some("403")),
        (Some("intruder"), "/metrics", operator, None),
        (Some("client"), "/metrics", "operator:wrong", Some("401")),
        (Some("client"), "/metrics", "shop:CHANGE-ME-2", Some("403")),
        (Some("client"), "/metrics", operator, Some("200")),
        (Some("client"), "/addjob/shop.orders/x/0", "shop:CHANGE-ME-2", Some("200")),
        (Some("client"), "/getjob/from/shop.orders", operator, Some("200")),
    ] {
        let answer = last_words(connect(certificate), request(path, token).as_bytes());
        assert_eq!(answer.split(' ').nth(1), status, "{certificate:?} {path} {token}: {answer}");
    }
    assert!(!last_words(plain(node.http_port), request("/metrics", operator).as_bytes()).contains("HTTP"));
    // A worker that has said its end, which TLS does with bytes, waits no longer.
    let (mut worker, mut watcher) = (connect(Some("client")), node.operator());
    worker.write_all(request("/getjob/from/q", operator).as_bytes()).expect("the server reads");
    wait_until("it waits", || watcher.info("blocked_clients") == 1);
    worker.conn.send_close_notify();
    worker.flush().expect("the server reads");
    wait_until("it is gone", || watcher.info("blocked_clients") == 0);
}

#[test]
fn a_large_job_and_a_new_user_cross_an_encrypted_link() {
    let (node, member) = (Hardened::start(&[]), Hardened::start(&[]));
    let (mut here, mut there) = (node.operator(), member.operator());
    node.meet(&member);
    assert_eq!(here.run("ACL SETUSER ann on >secret ~q +@consume"), Value::ok());
    wait_until("the member knows the user", || there.run("ACL GETUSER ann") != Value::NullArray);
    let body = "0123456789".repeat(1_000_000);
    assert!(text(&here.run(&format!("ADDJOB q {body} 0 REPLICATE 2"))).starts_with("D-"));
    assert!(crate::tools::bodies(&member.log_in("ann", "secret").run("GETJOB FROM q")) == [body]);
}
