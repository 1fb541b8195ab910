//! What a service manager is told over the socket that `NOTIFY_SOCKET` names, and in its journal.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Stdio};

use disque::resp::Value;

use crate::support::{Scratch, Server, free_port};
use crate::tools::{PROGRAM, answers, launch, launch_after, signal, text, wait_until, words};

/// The end of the socket that a service manager holds.
struct Manager {
    socket: UnixDatagram,
    name: String,
    /// Further environment variables for the server.
    variables: Vec<(&'static str, &'static str)>,
}

impl Manager {
    fn at_path(dir: &Path) -> Manager {
        let path = dir.join("notify");
        let socket = UnixDatagram::bind(&path).expect("the directory is ours");
        Manager::of(socket, path.to_str().expect("it is text").to_owned())
    }

    #[cfg(target_os = "linux")]
    fn at_abstract_name(name: &str) -> Manager {
        use std::os::linux::net::SocketAddrExt as _;
        let address = std::os::unix::net::SocketAddr::from_abstract_name(name).expect("a short name");
        Manager::of(UnixDatagram::bind_addr(&address).expect("nobody else has this name"), format!("@{name}"))
    }

    fn of(socket: UnixDatagram, name: String) -> Manager {
        socket.set_nonblocking(true).expect("an option can be set");
        Manager { socket, name, variables: Vec::new() }
    }

    fn heard(&self) -> Option<String> {
        let mut message = [0; 256];
        match self.socket.recv(&mut message) {
            Ok(len) => Some(String::from_utf8(message[..len].to_vec()).expect("messages are text")),
            Err(error) if error.kind() == ErrorKind::WouldBlock => None,
            Err(error) => panic!("{error}"),
        }
    }

    /// The next message.
    fn hear(&self) -> String {
        let mut message = None;
        wait_until("the service manager is told something", || {
            message = self.heard();
            message.is_some()
        });
        message.expect("it was waited for")
    }

    /// Starts a server that is to tell this manager, and returns it with its first message.
    fn start(&self, dir: &Path, options: &str) -> (Server, String) {
        for _ in 0..5 {
            let port = free_port();
            let mut child = Command::new(PROGRAM)
                .args(words(&format!("--bind 127.0.0.1 --port {port} --appendonly no {options}")))
                .current_dir(dir)
                .env("NOTIFY_SOCKET", &self.name)
                .envs(self.variables.iter().copied())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .expect("the server program was built");
            let mut first = None;
            let mut ended = false;
            wait_until("the server speaks or ends", || {
                first = self.heard();
                ended = child.try_wait().expect("the child is ours").is_some();
                first.is_some() || ended
            });
            // Another process may have taken the port between the choice and the start.
            if let (Some(first), false) = (first, ended) {
                return (Server { port, child, dir: Scratch::new() }, first);
            }
        }
        panic!("no server could be started");
    }
}

const READY: &str = "READY=1\nSTATUS=Accepting connections";

#[test]
fn a_service_manager_is_told_that_the_server_is_ready_and_that_it_stops() {
    let dir = Scratch::new();
    let managers = [
        Manager::at_path(dir.path()),
        #[cfg(target_os = "linux")]
        Manager::at_abstract_name(&format!("disque-test-notify-{}", std::process::id())),
    ];
    for manager in managers {
        let (mut server, first) = manager.start(dir.path(), "");
        assert_eq!(first, READY);
        assert!(answers(server.child.id(), server.port), "who is ready answers");
        assert_eq!(manager.heard(), None, "nothing more is said while nothing changes");
        signal(&server, "TERM");
        assert_eq!(manager.hear(), "STOPPING=1\nSTATUS=Shutting down");
        assert_eq!(server.wait(), Some(0));
        assert_eq!(manager.heard(), None);
    }
}

#[test]
fn ready_is_sent_after_the_aof_is_loaded() {
    let dir = Scratch::new();
    let mut server =
        launch(dir.path(), |port| words(&format!("--bind 127.0.0.1 --port {port} --appendonly yes")));
    text(&server.connect().run("ADDJOB q kept 0"));
    signal(&server, "TERM");
    assert_eq!(server.wait(), Some(0));

    let manager = Manager::at_path(dir.path());
    let (server, first) = manager.start(dir.path(), "--appendonly yes");
    assert_eq!(first, "STATUS=Loading the append-only file");
    assert_eq!(manager.hear(), READY);
    assert_eq!(server.connect().run("QLEN q"), Value::Int(1));
}

#[test]
fn a_server_that_starts_itself_again_does_not_say_that_it_stops() {
    let dir = Scratch::new();
    let manager = Manager::at_path(dir.path());
    let (server, first) = manager.start(dir.path(), "");
    assert_eq!(first, READY);
    server.connect().send(&["DEBUG", "CRASH-AND-RECOVER"]);
    assert_eq!(manager.hear(), READY);
}

#[test]
fn an_idle_server_keeps_a_watchdog_satisfied_unless_that_watches_another_process() {
    let dir = Scratch::new();
    let mut manager = Manager::at_path(dir.path());
    manager.variables = vec![("WATCHDOG_USEC", "40000"), ("WATCHDOG_PID", "1")];
    let (mut server, _) = manager.start(dir.path(), "");
    assert!(answers(server.child.id(), server.port));
    signal(&server, "TERM");
    assert_eq!(manager.hear(), "STOPPING=1\nSTATUS=Shutting down");
    assert_eq!(server.wait(), Some(0));

    manager.variables.pop();
    let (_server, first) = manager.start(dir.path(), "");
    assert_eq!(first, READY);
    (0..20).for_each(|_| assert_eq!(manager.hear(), "WATCHDOG=1"));
}

#[test]
fn the_watchdog_gets_its_messages_during_the_rewrite_of_a_shutdown() {
    let dir = Scratch::new();
    let mut manager = Manager::at_path(dir.path());
    manager.variables = vec![("WATCHDOG_USEC", "4000000")];
    let (mut server, _) = manager.start(dir.path(), "");
    let mut client = server.connect();
    client.run("ADDJOB q kept 0");
    assert_eq!(manager.hear(), "WATCHDOG=1");
    // Both commands run in one iteration, so the next message falls due before the rewrite.
    client.send_raw(b"DEBUG SLEEP 1\r\nSHUTDOWN REWRITE-AOF\r\n");
    assert_eq!(manager.hear(), "WATCHDOG=1");
    assert_eq!(server.wait(), Some(0));
}

#[test]
fn a_missing_notify_socket_does_not_stop_startup() {
    let dir = Scratch::new();
    let port = free_port();
    let child = Command::new(PROGRAM)
        .args(words(&format!("--bind 127.0.0.1 --port {port}")))
        .current_dir(dir.path())
        .env("NOTIFY_SOCKET", dir.path().join("nobody"))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("the server program was built");
    let server = Server { port, child, dir: Scratch::new() };
    wait_until("the server answers", || answers(server.child.id(), port));
}

#[test]
fn log_lines_have_their_priority_only_in_the_journal() {
    for (is_journal, prefixes) in [(true, ["<4>", "<3>"]), (false, [""; 2])] {
        let dir = Scratch::new();
        let path = dir.path().join("output");
        let output = File::create(&path).expect("the directory is ours");
        let stream = if is_journal { output.metadata() } else { dir.path().metadata() }.expect("it exists");
        // The server warns of the password on its command line, and ends with an error because it cannot create its node table.
        let status = Command::new(PROGRAM)
            .args(["--requirepass", "secret", "--cluster-config-file", "missing/nodes.conf"])
            .current_dir(dir.path())
            .env("JOURNAL_STREAM", format!("{}:{}", stream.dev(), stream.ino()))
            .stdout(output)
            .stderr(Stdio::null())
            .status();
        assert_eq!(status.expect("the server program was built").code(), Some(1));
        let log = fs::read_to_string(path).expect("the log is text");
        let found = [" WARN ", " ERROR "].map(|level| {
            let line = log.lines().find(|line| line.contains(level)).expect(&log);
            line.find('>').filter(|_| line.starts_with('<')).map_or("", |end| &line[..=end])
        });
        assert_eq!(found, prefixes, "{log}");
    }
}

#[test]
fn ready_is_sent_once_a_full_socket_has_space() {
    let dir = Scratch::new();
    let manager = Manager::at_path(dir.path());
    // A sender has a limit of its own, so new ones are needed until the receiver is full.
    let fills = || {
        let sender = UnixDatagram::unbound().expect("a socket can be made");
        sender.set_nonblocking(true).expect("an option can be set");
        std::iter::from_fn(|| sender.send_to(b"other", &manager.name).ok()).count() > 0
    };
    while fills() {}
    let server = launch_after(&format!("export NOTIFY_SOCKET={}", manager.name), "");
    assert_eq!(server.connect().run("QLEN q"), Value::Int(0));
    while manager.hear() != READY {}
}
