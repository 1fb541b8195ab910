//! Servers with exactly the configuration that docs/operations/security.md shows, and clients for them.

use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use disque::resp::Value;

use crate::security::tls::{Encrypted, connect_as, file};
use crate::support::{Scratch, Server, decode, free_port, request};
use crate::tools::{PROGRAM, text, wait_until, words};

pub const SECRET: &str = "0123456789abcdef0123456789abcdef";

/// The first block of this language on the page.
fn example(language: &str) -> &'static str {
    let page = include_str!("../../../docs/operations/security.md");
    let (_, block) = page.split_once(&format!("```{language}\n")).expect("the page has the example");
    block.split_once("```").expect("the block ends").0
}

pub struct Hardened {
    pub server: Server,
    pub http_port: u16,
}

impl Hardened {
    /// Starts a node with other places and ports than the page has, and with these further arguments.
    pub fn start(more: &[&str]) -> Hardened {
        // Another process may take a port between the choice and the start; then others are chosen.
        (0..20).find_map(|_| Hardened::try_start(more, &|_| {})).expect("a server can be started")
    }

    /// The same in a directory that `prepare` has filled.
    pub fn start_with(more: &[&str], prepare: &dyn Fn(&Path)) -> Hardened {
        (0..20).find_map(|_| Hardened::try_start(more, prepare)).expect("a server can be started")
    }

    fn try_start(more: &[&str], prepare: &dyn Fn(&Path)) -> Option<Hardened> {
        let (dir, port, http_port) = (Scratch::new(), free_port(), free_port());
        let here = dir.path().to_str().expect("the path is text");
        let write =
            |name: &str, text: &str| std::fs::write(dir.path().join(name), text).expect("it can be written");
        for name in ["server.crt", "server.key", "authority.crt"] {
            std::fs::copy(file(name), dir.path().join(name)).expect("it can be copied");
        }
        write("cluster-secret", SECRET);
        write("users.acl", example("acl"));
        let places = ["/etc/disque", "/var/lib/disque", "/var/log/disque"];
        write(
            "disque.conf",
            &places.iter().fold(example("conf").to_owned(), |conf, place| conf.replace(place, here)),
        );
        prepare(dir.path());
        let args = words(&format!(
            "disque.conf --tls-port {port} --http-port {http_port} --bind 127.0.0.1 --logfile log"
        ));
        let child =
            Command::new(PROGRAM).args(args).args(more).current_dir(here).stdout(Stdio::null()).spawn();
        let mut node =
            Hardened { server: Server { port, child: child.expect("the server was built"), dir }, http_port };
        let mut has_ended = false;
        wait_until("it listens or ends", || {
            has_ended = node.server.child.try_wait().expect("the child is ours").is_some();
            has_ended || node.log().contains("Encrypted connections are accepted")
        });
        (!has_ended).then_some(node)
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(self.server.dir.path().join("log")).unwrap_or_default()
    }

    /// A client with a certificate that has not logged in.
    pub fn connect(&self) -> Secure {
        Secure(connect_as(self.server.port, Some("client"), rustls::ALL_VERSIONS))
    }

    pub fn log_in(&self, user: &str, password: &str) -> Secure {
        let mut client = self.connect();
        assert_eq!(client.run(&format!("AUTH {user} {password}")), Value::ok());
        client
    }

    pub fn operator(&self) -> Secure {
        self.log_in("operator", "CHANGE-ME-1")
    }

    pub fn meet(&self, other: &Hardened) {
        assert_eq!(
            self.operator().run(&format!("CLUSTER MEET 127.0.0.1 {}", other.server.port)),
            Value::ok()
        );
    }
}

/// An encrypted connection that runs one command at a time.
pub struct Secure(Encrypted);

impl Secure {
    pub fn run(&mut self, line: &str) -> Value {
        self.0.write_all(&request(&words(line))).expect("the server reads");
        let (mut bytes, mut chunk) = (Vec::new(), [0; 16_384]);
        loop {
            let n = self.0.read(&mut chunk).expect("a reply comes in time");
            assert!(n > 0, "the server closed the connection after {line}");
            bytes.extend_from_slice(&chunk[..n]);
            if let Some((value, _)) = decode(&bytes) {
                return value;
            }
        }
    }

    /// A number that INFO tells.
    pub fn info(&mut self, field: &str) -> u64 {
        let all = text(&self.run("INFO"));
        let value = all.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.parse().ok());
        value.unwrap_or_else(|| panic!("INFO tells {field}"))
    }
}
