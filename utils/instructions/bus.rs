//! What the bus costs: nanoseconds per message for writing, reading and checking, in both dialects.
//!
//!     cargo bench --bench bus
//!
//! The messages are those of jobs that are added with two copies on other nodes, delivered and acknowledged: per job
//! two REPLJOB, GOTJOB, SETACK, GOTACK and DELJOB each, 64 jobs in one turn of the loop. Each figure is the best of
//! many rounds of 640 messages. The last table tells what `cluster-secret` costs for each frame.
#![allow(missing_docs, reason = "a program has no public interface")]

use std::hint::black_box;
use std::time::{Duration, Instant};

use disque::bus::{
    ClusterSecrets, Features, FrameReader, FrameWriter, Header, MAX_FRAME_LEN, Message, Notice, Session,
    decode, holders_digest,
};
use disque::types::NodeId;

mod sample;

use sample::{NOW, header, image, job_id, three_nodes};

/// Messages that are written before the link takes them.
const WINDOW: usize = 64;
/// Short rounds and many: a round that nothing interrupts is what counts.
const TURNS: usize = 10;
const ROUNDS: usize = 300;

fn main() {
    let (header, nodes) = (header(), three_nodes());
    let bench = Bench { header, nodes: &nodes };
    println!("{:<26} {:>8} {:>10} {:>10}", "per message", "bytes", "write ns", "read ns");
    let mut sums = Vec::new();
    for (dialect, peer) in [("RC1", None), ("batch", Some(Features::OURS))] {
        let job = bench.measure(dialect, peer, "REPLJOB", |number| bench.repl_job(number));
        let mut sum = job;
        for (name, notice) in bench.notices() {
            sum = sum.plus(bench.measure(dialect, peer, name, |number| notice_about(number, notice)));
        }
        sums.push((dialect, sum));
    }
    println!();
    println!(
        "{:<26} {:>8} {:>10} {:>10} {:>10}",
        "per job, 10 messages", "bytes", "write ns", "read ns", "both ns"
    );
    for (dialect, Cost { bytes, write, read }) in sums {
        let [bytes, write, read] = [bytes, write, read].map(|sum| 2.0 * sum);
        println!("{dialect:<26} {bytes:>8.0} {write:>10.0} {read:>10.0} {:>10.0}", write + read);
    }
    println!();
    println!("{:<26} {:>11} {:>10}", "per frame, both ends", "checksum ns", "sealed");
    for jobs in [1, WINDOW] {
        let messages: Vec<Message<'_>> = (0..jobs as u64).map(|number| bench.repl_job(number)).collect();
        let [checksum, sealed] = [(Features::OURS, None), (Features::OURS, Some(&b"secret"[..]))]
            .map(|(peer, secret)| frame_nanos(&header, &messages, peer, secret));
        println!("{:<26} {checksum:>11.0} {sealed:>10.0}", format!("{jobs} REPLJOB"));
    }
}

/// How long it takes to write and read one frame with these messages, on a link with a secret or without.
fn frame_nanos(header: &Header, messages: &[Message<'_>], peer: Features, secret: Option<&[u8]>) -> f64 {
    let (mut there, mut back, mut frame) = (FrameWriter::new(), FrameWriter::new(), Vec::new());
    let mut hearer = ClusterSecrets::new(secret).map(|secrets| {
        let mut opener = Session::opening(secrets.clone(), true, [1; 23], &mut there);
        let mut hearer = Session::accepting(secrets, true, [2; 23]);
        there.push_message(header, &Message::Ping { gossip: Vec::new() }, NOW);
        hearer.admit(take(&mut there, &mut frame), &mut back).expect("a greeting");
        opener.admit(take(&mut back, &mut frame), &mut there).expect("an answer");
        hearer.admit(take(&mut there, &mut frame), &mut back).expect("the greeting, sealed");
        hearer
    });
    there.set_features(Some(peer));
    let mut reader = FrameReader::new(MAX_FRAME_LEN);
    let mut turn = || {
        messages.iter().for_each(|message| _ = there.push_message(header, black_box(message), NOW));
        let frame = take(&mut there, &mut frame);
        if let Some(hearer) = &mut hearer {
            hearer.admit(frame, &mut back).expect("it opens");
        }
        assert_eq!(read(&mut reader, frame), messages.len());
    };
    best(|| (0..TURNS).for_each(|_| turn())).as_nanos() as f64 / TURNS as f64
}

fn take<'a>(writer: &mut FrameWriter, frame: &'a mut Vec<u8>) -> &'a mut [u8] {
    writer.bytes().clone_into(frame);
    writer.consume(frame.len());
    frame
}

/// Of one message; times in nanoseconds.
#[derive(Clone, Copy)]
struct Cost {
    bytes: f64,
    write: f64,
    read: f64,
}

impl Cost {
    fn plus(self, other: Cost) -> Cost {
        Cost {
            bytes: self.bytes + other.bytes,
            write: self.write + other.write,
            read: self.read + other.read,
        }
    }
}

struct Bench<'a> {
    header: Header,
    nodes: &'a [NodeId],
}

impl<'a> Bench<'a> {
    fn repl_job(&self, number: u64) -> Message<'a> {
        Message::ReplJob { job: image(number, self.nodes), no_reply: false }
    }

    fn notices(&self) -> [(&'static str, Notice); 4] {
        let digest = holders_digest(self.nodes.iter().copied());
        [
            ("GOTJOB", Notice::GotJob),
            ("SETACK", Notice::SetAck { nodes_known: 3, digest, done: true }),
            ("GOTACK", Notice::GotAck { known: true }),
            ("DELJOB", Notice::DelJob),
        ]
    }

    fn measure(
        &self,
        dialect: &str,
        peer: Option<Features>,
        name: &str,
        message: impl Fn(u64) -> Message<'a>,
    ) -> Cost {
        let messages: Vec<Message<'_>> = (0..WINDOW as u64).map(message).collect();
        let mut writer = FrameWriter::new();
        writer.set_features(peer);
        let mut turn = |stream: &mut Vec<u8>| {
            for message in black_box(&messages) {
                writer.push_message(&self.header, message, NOW);
            }
            let len = writer.bytes().len();
            stream.clear();
            stream.extend_from_slice(writer.bytes());
            writer.consume(len);
        };
        let mut stream = Vec::new();
        let write = best(|| (0..TURNS).for_each(|_| turn(&mut stream)));
        let mut reader = FrameReader::new(MAX_FRAME_LEN);
        let read = best(|| (0..TURNS).for_each(|_| assert_eq!(read(&mut reader, &stream), WINDOW)));
        let per_message = |time: Duration| time.as_nanos() as f64 / (TURNS * WINDOW) as f64;
        let cost = Cost {
            bytes: stream.len() as f64 / WINDOW as f64,
            write: per_message(write),
            read: per_message(read),
        };
        println!(
            "{:<26} {:>8.0} {:>10.1} {:>10.1}",
            format!("{dialect} {name}"),
            cost.bytes,
            cost.write,
            cost.read
        );
        cost
    }
}

/// Reads a stream as a link does; how many messages there were.
fn read(reader: &mut FrameReader, stream: &[u8]) -> usize {
    reader.feed(black_box(stream));
    let mut count = 0;
    while let Some(frame) = reader.next_frame().expect("good frames") {
        let (header, messages) = decode(frame, NOW).expect("a good frame");
        black_box(header);
        for message in messages {
            black_box(message.expect("a good message"));
            count += 1;
        }
    }
    count
}

fn best(mut round: impl FnMut()) -> Duration {
    let times = (0..ROUNDS).map(|_| {
        let start = Instant::now();
        round();
        start.elapsed()
    });
    times.min().expect("there are rounds")
}

fn notice_about(number: u64, notice: Notice) -> Message<'static> {
    Message::Notice { job: job_id(number), notice }
}
