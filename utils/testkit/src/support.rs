//! Real server processes for tests. Each starts on a free port in its own directory, and is killed when dropped.

use std::collections::VecDeque;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream, UdpSocket};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use disque::resp::{self, Reply, Value};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use socket2::SockRef;

/// The timeout for something that must happen. Only failing tests wait this long.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// Set in a process that runs a single test; see `run_again`.
const AGAIN: &str = "DISQUE_TEST_AGAIN";

/// Whether this process was started by `run_again`.
pub fn runs_again() -> bool {
    std::env::var_os(AGAIN).is_some()
}

/// Runs one test of this program, by its full name, in a process of its own that `launcher` starts. Panics unless the
/// test ran there and passed.
pub fn run_again(mut launcher: Command, test: &str) {
    let program = std::env::current_exe().expect("this program has a path");
    launcher.arg(program).args(["--exact", test, "--nocapture"]).env(AGAIN, "1");
    let output = launcher.output().expect("the launcher can be started");
    let stdout = String::from_utf8_lossy(&output.stdout);
    println!("{stdout}");
    eprintln!("{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && stdout.contains("1 passed"), "{test}: {}", output.status);
}

/// Reports that a test, or a part of it, cannot run without `need`. With `DISQUE_NO_SKIPS` set, that is a failure.
pub fn skip_without(need: &str) {
    assert!(std::env::var_os("DISQUE_NO_SKIPS").is_none(), "this test needs {need}");
    let line = format!("SKIPPED: {} needs {need}\n", std::thread::current().name().unwrap_or("a test"));
    // The test runner hides what a passing test prints with the macros, but not a direct write.
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// Whether `program` is missing from the PATH. If so, reports that the test is skipped.
pub fn lacks(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_missing = !std::env::split_paths(&path).any(|dir| dir.join(program).is_file());
    if is_missing {
        skip_without(program);
    }
    is_missing
}

/// Returns how many files this process may have open. The first call raises the soft limit, which all tests of a program
/// share and their servers inherit. Every test with a server makes that call through `free_port` or `Scratch::new`.
pub fn descriptor_limit() -> usize {
    /// The limits to try. The first is twice the largest number of connections in a test, and the second is `OPEN_MAX`
    /// of macOS, which refuses a soft limit above its maximum even if the hard limit is unlimited.
    const WANTED: [u64; 2] = [20_000, 10_240];
    static LIMIT: OnceLock<u64> = OnceLock::new();
    let raise = || {
        let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).expect("limits can be read");
        let is_granted =
            |limit: &u64| *limit <= soft || setrlimit(Resource::RLIMIT_NOFILE, *limit, hard).is_ok();
        WANTED.into_iter().map(|wanted| wanted.min(hard)).find(is_granted).unwrap_or(soft)
    };
    *LIMIT.get_or_init(raise) as usize
}

/// A temporary directory that is removed on drop.
pub struct Scratch(PathBuf);

impl Scratch {
    pub fn new() -> Scratch {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        descriptor_limit();
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = std::env::temp_dir().join(format!("disque-test-{}-{number}", std::process::id()));
        std::fs::create_dir_all(&path).expect("the temporary directory is writable");
        Scratch(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// A running server.
pub struct Server {
    pub port: u16,
    pub child: Child,
    pub dir: Scratch,
}

impl Server {
    /// Starts a server with these further arguments and waits until it accepts connections.
    pub fn start(args: &[&str]) -> Server {
        Server::start_in(Scratch::new(), args)
    }

    /// Like `start`, in the given directory.
    pub fn start_in(dir: Scratch, args: &[&str]) -> Server {
        // Retry, because another process may take the port between its choice and the start.
        for _ in 0..20 {
            let port = free_port();
            let mut child = spawn(dir.path(), port, args);
            if wait_until_ready(&mut child) {
                return Server { port, child, dir };
            }
            let _ = child.wait();
        }
        panic!("no server could be started");
    }

    pub fn connect(&self) -> Connection {
        Connection::open(self.port)
    }

    /// Waits until the process has ended by itself and returns its exit code.
    pub fn wait(&mut self) -> Option<i32> {
        let until = Instant::now() + PATIENCE;
        while Instant::now() < until {
            if let Some(status) = self.child.try_wait().expect("the child is ours") {
                return status.code();
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        panic!("the server did not end in time");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns a free loopback port whose bus port, 10000 higher, is free too.
///
/// Both lie below the system's ephemeral range, in which another test could take a free port before the server binds
/// it. Ports come from blocks that no other test process uses at the same time.
pub fn free_port() -> u16 {
    static BLOCKS: Mutex<PortBlocks> = Mutex::new(PortBlocks { claims: VecDeque::new(), unused: 0..0 });
    descriptor_limit();
    // Shut the probe down explicitly. A child that another thread is just starting inherits the socket, which would
    // keep listening after the drop.
    let stop_listening = |probe: TcpListener| drop(SockRef::from(&probe).shutdown(Shutdown::Both));
    let is_free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map(stop_listening).is_ok();
    loop {
        let port = BLOCKS.lock().expect("no thread panics with the lock").next();
        if is_free(port) && is_free(port + 10_000) {
            return port;
        }
    }
}

/// The blocks of ports that this process has claimed, each by a UDP socket on its first port.
struct PortBlocks {
    claims: VecDeque<UdpSocket>,
    unused: Range<u16>,
}

impl PortBlocks {
    /// The range of client ports. It is narrow enough that none is another node's bus port.
    const PORTS: Range<u16> = 12_000..22_000;
    const LEN: u16 = 50;
    /// The most blocks that a process keeps. Beyond that, the oldest is released so that other processes find some.
    const MOST: usize = 40;

    /// Returns the next port of the present block, and claims a new block when that is used up.
    fn next(&mut self) -> u16 {
        let Range { start, end } = PortBlocks::PORTS;
        let mut first = self.unused.end;
        // For the first block, start at one that depends on the process ID, so that processes rarely compete.
        if first == 0 {
            first = start
                + (std::process::id() % u32::from((end - start) / PortBlocks::LEN)) as u16 * PortBlocks::LEN;
        }
        while self.unused.is_empty() {
            first = if first < end { first } else { start };
            if let Ok(claim) = UdpSocket::bind((Ipv4Addr::LOCALHOST, first)) {
                self.claims.push_back(claim);
                self.unused = first..first + PortBlocks::LEN;
            }
            first += PortBlocks::LEN;
        }
        if self.claims.len() > PortBlocks::MOST {
            self.claims.pop_front();
        }
        self.unused.next().expect("the block is not empty")
    }
}

/// Returns the path of the server that Cargo built for this test program. Cargo sets the variable only for tests that
/// it starts itself.
fn server_program() -> PathBuf {
    std::env::var_os("CARGO_BIN_EXE_disque-server").map(PathBuf::from).unwrap_or_else(|| {
        let test = std::env::current_exe().expect("this program has a path");
        test.ancestors().nth(2).expect("a test program is in the folder deps").join("disque-server")
    })
}

fn spawn(dir: &Path, port: u16, args: &[&str]) -> Child {
    Command::new(server_program())
        .args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--appendonly", "no", "--dir"])
        .arg(dir)
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the server program was built")
}

/// Reads the log until the server reports that it is ready, and then discards the rest in the background.
fn wait_until_ready(child: &mut Child) -> bool {
    let mut log = BufReader::new(child.stdout.take().expect("the log is piped"));
    let mut line = String::new();
    while log.read_line(&mut line).is_ok_and(|n| n > 0) {
        if line.contains("ready to accept connections") {
            std::thread::spawn(move || std::io::copy(&mut log, &mut std::io::sink()));
            return true;
        }
        line.clear();
    }
    false
}

/// A client connection that sends raw bytes and decodes replies with the library.
pub struct Connection {
    pub stream: TcpStream,
    buffer: Vec<u8>,
}

impl Connection {
    pub fn open(port: u16) -> Connection {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("the server accepts connections");
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout can be set");
        stream.set_nodelay(true).expect("an option can be set");
        Connection { stream, buffer: Vec::new() }
    }

    pub fn send_raw(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).expect("the server reads");
    }

    pub fn send<A: AsRef<[u8]>>(&mut self, args: &[A]) {
        self.send_raw(&request(args));
    }

    /// Sends a command, given as words, and returns its reply.
    pub fn run(&mut self, line: &str) -> Value {
        self.send(&words(line));
        self.reply()
    }

    /// The next reply.
    pub fn reply(&mut self) -> Value {
        loop {
            if let Some((value, len)) = decode(&self.buffer) {
                self.buffer.drain(..len);
                return value;
            }
            let mut chunk = [0; 65_536];
            let n = match self.stream.read(&mut chunk) {
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => continue,
                read => read.expect("a reply comes in time"),
            };
            assert!(
                n > 0,
                "the server closed the connection; pending: {:?}",
                String::from_utf8_lossy(&self.buffer)
            );
            self.buffer.extend_from_slice(&chunk[..n]);
        }
    }

    /// Reads all remaining bytes until the server closes the connection.
    pub fn rest(&mut self) -> Vec<u8> {
        let mut rest = std::mem::take(&mut self.buffer);
        let _ = self.stream.read_to_end(&mut rest);
        rest
    }
}

/// Splits a line into the arguments of a command or a program.
pub fn words(line: &str) -> Vec<String> {
    line.split_ascii_whitespace().map(str::to_owned).collect()
}

/// Returns `len` bytes without a short period, in which a misplaced part shows.
pub fn varied_bytes(len: u32) -> Vec<u8> {
    (0..len).map(|at| (at.wrapping_mul(2_654_435_761) >> 24) as u8).collect()
}

/// Encodes a request as a RESP array of bulk strings.
pub fn request<A: AsRef<[u8]>>(args: &[A]) -> Vec<u8> {
    resp::encode_request(args)
}

/// Decodes one RESP2 or RESP3 reply into the server's `Value` type, if it is complete.
pub fn decode(bytes: &[u8]) -> Option<(Value, usize)> {
    let (reply, len) = resp::decode_reply(bytes).expect("replies are well-formed")?;
    Some((value(reply), len))
}

fn value(reply: Reply) -> Value {
    match reply {
        Reply::Status(text) => Value::Status(String::from_utf8_lossy(&text).into_owned()),
        Reply::Error(text) => Value::Error(text),
        Reply::Integer(number) => Value::Int(number),
        Reply::Text(bytes) => Value::Bulk(bytes),
        Reply::Nil => Value::NullBulk,
        Reply::NilArray => Value::NullArray,
        Reply::Array(list) => Value::Array(list.into_iter().map(value).collect()),
        Reply::Map(pairs) => Value::Map(pairs.into_iter().map(|(k, v)| (value(k), value(v))).collect()),
        other => panic!("the server sends no {other:?}"),
    }
}
