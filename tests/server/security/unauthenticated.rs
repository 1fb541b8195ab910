//! Who must not get in: web pages, guessers; and what an operator can do while all clients are paused.

use std::io::Write as _;
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

use disque::resp::Value;

use super::protected_bus::{HERE, enter_network};
use crate::support::{PATIENCE, Scratch, Server, request};
use crate::tools::{error, launch, text, words};

/// Everything that comes back on a new connection which sends this.
fn answer_to(server: &Server, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, server.port)).expect("the server listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("an option can be set");
    stream.write_all(bytes).expect("little fits");
    let mut answer = Vec::new();
    // What the server did not read makes the system reset the connection, behind the answer.
    let _ = std::io::Read::read_to_end(&mut stream, &mut answer);
    String::from_utf8_lossy(&answer).into_owned()
}

/// A page in a browser can make it send such requests to any port of the machine on which it runs.
#[test]
fn a_web_page_cannot_command_the_server() {
    let server = Server::start(&[]);
    let command = "ADDJOB q x 0\r\n";
    for request in [
        format!("POST / HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n{command}"),
        format!("GET / HTTP/1.1\r\n\r\n{command}"),
        format!("Host: 127.0.0.1\r\n\r\n{command}"),
        format!("ADDJOB / HTTP/1.1\r\n\r\n{command}"),
        format!("\r\n\r\nOPTIONS * HTTP/1.1\r\n{command}"),
    ] {
        let answer = answer_to(&server, request.as_bytes());
        assert_eq!(answer, "-ERR Protocol error: this port does not speak HTTP, which http-port serves\r\n");
    }
    // A page chooses some bytes of a handshake as well, such as the name of the server.
    let hello = [b"\x16\x03\x01\x02\x00\x01\r\n".as_slice(), command.as_bytes()].concat();
    assert_eq!(answer_to(&server, &hello), "-ERR Protocol error: this port does not speak TLS\r\n");
    assert_eq!(server.connect().run("QLEN q"), Value::Int(0));
    assert!(text(&server.connect().run("GET key")).starts_with("ERR unknown command"), "people try this");
}

#[test]
fn passwords_cannot_be_guessed_by_the_pipeline() {
    const GUESSES: usize = 3;
    let server = Server::start(&["--requirepass", "sekret"]);
    let mut client = server.connect();
    let begin = Instant::now();
    client.send_raw(&request(&["AUTH", "guess"]).repeat(GUESSES));
    client.send_raw(&request(&["HELLO", "2", "AUTH", "default", "guess"]));
    client.send_raw(&request(&["AUTH", "sekret"]));
    (0..GUESSES).for_each(|_| assert_eq!(client.reply(), error("ERR invalid password")));
    let refused = error("WRONGPASS invalid username-password pair or user is disabled.");
    assert_eq!(client.reply(), refused);
    assert_eq!(client.reply(), Value::ok(), "the right one at last");
    // The server's clock counts whole milliseconds.
    let least = Duration::from_millis(250) * (GUESSES as u32 + 1) - Duration::from_millis(2);
    assert!(begin.elapsed() >= least, "each guess costs a quarter of a second: {:?}", begin.elapsed());
    // Others do not wait for guessers, nor does one that guessed and left.
    let (mut guesser, mut other) = (server.connect(), server.connect());
    guesser.send(&["AUTH", "guess"]);
    drop(guesser);
    assert_eq!(other.run("AUTH sekret"), Value::ok());
}

/// CLIENT PAUSE 999999999 once stopped whatever could have ended it.
#[test]
fn an_operator_can_look_during_a_pause_and_end_it() {
    let server = Server::start(&[]);
    let (mut producer, mut worker) = (server.connect(), server.connect());
    assert_eq!(server.connect().run("CLIENT PAUSE 999999999"), Value::ok());
    producer.send(&["ADDJOB", "q", "x", "0"]);
    worker.send_raw(&[request(&["MULTI"]), request(&["QLEN", "q"])].concat());
    assert_eq!(worker.reply(), Value::ok());
    let mut operator = server.connect();
    assert_eq!(operator.run("PING"), Value::status("PONG"));
    let info = text(&operator.run("INFO clients"));
    assert!(info.contains("paused_timeout_milliseconds:99999"), "{info}");
    assert!(info.contains("blocked_clients:0"), "nothing of them is run: {info}");
    assert_eq!(operator.run("CLIENT UNPAUSE"), Value::ok());
    assert!(matches!(producer.reply(), Value::Status(_)), "the job is added after all");
    assert_eq!(worker.reply(), Value::status("QUEUED"));
    assert_eq!(worker.run("EXEC"), Value::Array(vec![Value::Int(1)]));
    assert!(text(&operator.run("INFO clients")).contains("paused_timeout_milliseconds:0\r\n"));
    assert_eq!(operator.run("CLIENT UNPAUSE"), Value::ok(), "also if there is no pause");
}

#[test]
fn several_sections_and_parameters_are_asked_for_and_set_at_once() {
    let server = Server::start(&["--bind", "127.0.0.1", "-2001:db8::dead"]);
    let mut client = server.connect();
    let info = text(&client.run("INFO replication queues"));
    assert_eq!(
        info,
        "# Queues\r\nregistered_queues:0\r\n\r\n# Replication\r\nrole:master\r\nconnected_slaves:0\r\n"
    );
    let pairs = |words: &[&str]| Value::Array(words.iter().map(|word| Value::bulk(*word)).collect());
    let both = pairs(&["timeout", "0", "bind", "127.0.0.1 -2001:db8::dead"]);
    assert_eq!(client.run("CONFIG GET timeout bind timeout"), both);
    assert_eq!(client.run("CONFIG SET timeout 7 hz 20"), Value::ok());
    assert!(matches!(client.run("CONFIG SET timeout 8 hz none"), Value::Error(_)));
    assert_eq!(client.run("CONFIG GET timeout hz"), pairs(&["timeout", "7", "hz", "20"]), "all or nothing");
    assert!(matches!(client.run("CONFIG SET timeout 8 hz"), Value::Error(_)));
}

#[test]
fn protected_mode_serves_only_local_clients() {
    if !enter_network() {
        return;
    }
    let dir = Scratch::new();
    let args = |more: &'static str| move |port: &str| words(&format!("--port {port} {more}"));
    let answer = |server: &Server| {
        let mut stream =
            TcpStream::connect((HERE, server.port)).expect("the server listens on all addresses");
        stream.set_read_timeout(Some(PATIENCE)).expect("an option can be set");
        stream.write_all(b"PING\r\nQUIT\r\n").expect("little fits");
        let mut answer = Vec::new();
        let _ = std::io::Read::read_to_end(&mut stream, &mut answer);
        String::from_utf8_lossy(&answer).into_owned()
    };
    let server = launch(dir.path(), args(""));
    assert!(answer(&server).starts_with("-DENIED This server takes clients of its own machine only"));
    let mut operator = server.connect();
    assert_eq!(operator.run("CONFIG SET protected-mode no"), Value::ok());
    assert_eq!(answer(&server), "+PONG\r\n+OK\r\n");
    assert_eq!(operator.run("CONFIG SET protected-mode yes requirepass sekret"), Value::ok());
    assert!(answer(&server).starts_with("-NOAUTH"), "a password opens it as well");
    drop(server);
    for wildcard in ["--bind 0.0.0.0", "--bind * -::*", "--bind 127.0.0.1 192.0.2.1 -::"] {
        let refusal = answer(&launch(dir.path(), args(wildcard)));
        assert!(
            refusal.starts_with("-DENIED") && refusal.contains("protected-mode no"),
            "{wildcard}: {refusal}"
        );
    }
    let bound = launch(dir.path(), args("--bind 127.0.0.1 192.0.2.1"));
    assert_eq!(answer(&bound), "+PONG\r\n+OK\r\n", "and so does a specific address");
    drop(bound);
    std::fs::write(dir.path().join("users.acl"), "").expect("it can be written");
    let without_users = launch(dir.path(), args("--bind 127.0.0.1 192.0.2.1 --aclfile users.acl"));
    assert!(answer(&without_users).starts_with("-DENIED This server takes clients of its own machine only"));
    assert_eq!(without_users.connect().run("ACL SETUSER default >sekret"), Value::ok());
    assert!(answer(&without_users).starts_with("-NOAUTH"));
}
