//! `--pipe`: bulk loading. Pipelines the commands on standard input, as text lines or RESP, and counts the replies.
//!
//! A second thread sends the input while this one reads the replies.

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::cli::Exit;
use crate::cli::batch::errors_in;
use crate::cli::cluster::Fault;
use crate::cli::input::Input;
use crate::client::connection::{Lost, Writer};
use crate::client::session::{Session, Target};
use crate::resp::{Reply, encode_request};
use crate::types::counted;

/// How many error replies are shown; all are counted.
const ERRORS_SHOWN: u64 = 10;
/// Between two reports of progress.
const REPORT: Duration = Duration::from_millis(250);
/// How often to check whether the input has ended while no reply arrives.
const NOTICE: Duration = Duration::from_millis(50);

/// What the sending side has done so far.
#[derive(Default)]
struct Sent {
    bytes: AtomicU64,
    is_done: AtomicBool,
}

/// What has come back.
#[derive(Default)]
struct Counts {
    replies: u64,
    errors: u64,
}

pub(super) fn run(target: Target, timeout: Option<Duration>) -> Result<Exit, Fault> {
    let mut session = Session::new(target);
    session.connect(None).map_err(|error| Fault::Unreachable(error.to_string()))?;
    let lost = |session: &Session, lost: &dyn std::fmt::Display| {
        Fault::Unreachable(format!("Connection to {} lost: {lost}", session.address()))
    };
    let writer = session.writer().map_err(|error| lost(&session, &error))?;
    let sent = Arc::new(Sent::default());
    // A final ECHO of this unique marker identifies the last reply.
    let mark = format!("end of pipe {} {:?}", std::process::id(), Instant::now());
    let (sent_by_thread, last) = (Arc::clone(&sent), encode_request(&["ECHO", &mark]));
    let sending = std::thread::Builder::new().name("pipe".to_string());
    let sender = sending.spawn(move || send_all(writer, &sent_by_thread, &last)).map_err(Fault::Output)?;
    let begin = Instant::now();
    let mut progress = Progress::new(begin);
    let (mut counts, mut last_reply_at) = (Counts::default(), begin);
    loop {
        match session.next_reply_within(NOTICE) {
            Ok(reply) if reply.bytes() == Some(mark.as_bytes()) && !reply.is_error() => break,
            Ok(reply) => {
                last_reply_at = Instant::now();
                counts.take(&reply);
            }
            Err(Lost::TimedOut) => {
                let has_timed_out = sent.is_done.load(Ordering::SeqCst)
                    && timeout.is_some_and(|most| last_reply_at.elapsed() > most);
                if has_timed_out {
                    progress.end(&counts, &sent)?;
                    let text = format!(
                        "No reply for {:.1} seconds (--pipe-timeout)",
                        last_reply_at.elapsed().as_secs_f64()
                    );
                    return Err(Fault::Late(text));
                }
            }
            Err(error) => {
                progress.end(&counts, &sent)?;
                return Err(lost(&session, &error));
            }
        }
        progress.show(&counts, &sent)?;
    }
    progress.end(&counts, &sent)?;
    sender.join().expect("the sender does not panic")?;
    println!("{}, {:.1} s", counts.shown(), begin.elapsed().as_secs_f64());
    Ok(if counts.errors == 0 { Exit::Success } else { Exit::Refused })
}

/// Sends standard input as it arrives, followed by the end marker `last`. Write errors are ignored, because the thread
/// that reads replies detects a broken connection.
fn send_all(mut writer: Writer, sent: &Sent, last: &[u8]) -> io::Result<()> {
    let mut input = Input::new(io::stdin().lock());
    let mut ends_line = true;
    // Send the marker even after a read error, so that the wait for replies ends.
    let outcome = loop {
        let chunk = match input.requests() {
            Ok(chunk) if !chunk.is_empty() => chunk,
            end => break end.map(drop),
        };
        if writer.send(&chunk).is_err() {
            return Ok(());
        }
        ends_line = chunk.ends_with(b"\n");
        sent.bytes.fetch_add(chunk.len() as u64, Ordering::SeqCst);
    };
    // Ends an unfinished last line, so that the marker is a command of its own.
    let end: &[u8] = if ends_line { b"" } else { b"\n" };
    let _ = writer.send(&[end, last].concat());
    sent.is_done.store(true, Ordering::SeqCst);
    outcome
}

impl Counts {
    fn shown(&self) -> String {
        let (replies, errors) = (self.replies, self.errors);
        format!("{}, {}", counted(replies, "reply", "replies"), counted(errors, "error", "errors"))
    }

    fn take(&mut self, reply: &Reply) {
        self.replies += 1;
        for text in errors_in(reply) {
            self.errors += 1;
            if self.errors <= ERRORS_SHOWN {
                eprintln!("reply {}: {}", self.replies, String::from_utf8_lossy(text));
            }
        }
    }
}

/// A progress line that is updated in place. It is shown only on a terminal.
struct Progress {
    begin: Instant,
    next: Instant,
    is_terminal: bool,
}

impl Progress {
    fn new(begin: Instant) -> Progress {
        Progress { begin, next: begin + REPORT, is_terminal: io::stderr().is_terminal() }
    }

    fn show(&mut self, counts: &Counts, sent: &Sent) -> io::Result<()> {
        let now = Instant::now();
        if !self.is_terminal || now < self.next {
            return Ok(());
        }
        self.next = now + REPORT;
        self.line(counts, sent)
    }

    fn line(&self, counts: &Counts, sent: &Sent) -> io::Result<()> {
        let megabytes = sent.bytes.load(Ordering::SeqCst) as f64 / 1e6;
        let speed = counts.replies as f64 / self.begin.elapsed().as_secs_f64().max(0.001);
        let counts = counts.shown();
        let mut stderr = io::stderr().lock();
        write!(stderr, "\r\x1b[K{megabytes:.1} MB sent, {counts}, {speed:.0}/s")?;
        stderr.flush()
    }

    fn end(&self, counts: &Counts, sent: &Sent) -> io::Result<()> {
        if self.is_terminal {
            self.line(counts, sent)?;
            writeln!(io::stderr())?;
        }
        Ok(())
    }
}
