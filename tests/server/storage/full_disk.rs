//! Small file systems that fill up, and nodes that recover without an operator.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;

use disque::resp::Value;

use crate::http::endpoints::Http;
use crate::limits::memory_relief::{ids_of, pipeline};
use crate::storage::aof::{self, kill};
use crate::storage::spill::{add, body, segments, take};
use crate::support::{Connection, Scratch, Server, lacks, run_again, runs_again, skip_without};
use crate::tools::{freeze, info, info_number, text, wait_until, words};

/// A tmpfs in this process's own mount namespace.
pub struct SmallDisk(Scratch);

impl SmallDisk {
    /// `None` in the test program, which runs the calling test again in a new namespace.
    pub fn mount(size: &str) -> Option<SmallDisk> {
        let unshare = || {
            let mut command = Command::new("unshare");
            command.args(["--user", "--map-root-user", "--mount"]);
            command
        };
        if runs_again() {
            let disk = SmallDisk(Scratch::new());
            disk.run_mount(&["-t", "tmpfs", "-o", &format!("size={size}"), "tmpfs"]);
            return Some(disk);
        }
        if unshare().arg("true").status().is_ok_and(|status| status.success()) {
            run_again(unshare(), std::thread::current().name().expect("a test's thread has its name"));
        } else {
            skip_without("unshare with user namespaces");
        }
        None
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    pub fn run_mount(&self, args: &[&str]) {
        assert!(Command::new("mount").args(args).arg(self.path()).status().expect("mount runs").success());
    }

    /// Takes all but so many bytes of the free space of an 8 MiB disk, on which the server of `client` has its AOF.
    fn fill_except(&self, left: usize, client: &mut Connection) {
        // The server preallocates 1/32 of the disk in the background, which would change the free space after `stat`.
        wait_until("the ballast is allocated", || {
            // An idle server does not measure its disk.
            client.run("PING");
            let lock = fs::metadata(self.path().join("disque.aof.lock")).expect("the AOF is locked");
            lock.blocks() * 512 >= (8 << 20) / 32
        });
        let blocks =
            Command::new("stat").args(["-f", "-c", "%a %S"]).arg(self.path()).output().expect("stat runs");
        let blocks = String::from_utf8_lossy(&blocks.stdout);
        let free: usize =
            blocks.split_whitespace().map(|word| word.parse::<usize>().expect("a number")).product();
        fs::write(self.path().join("filler"), vec![1; free - left]).expect("it fits");
    }

    /// Takes all free space, as another program would.
    pub fn fill(&self) {
        assert!(fs::write(self.path().join("filler"), vec![1; 16 << 20]).is_err());
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(self.path()).status();
    }
}

fn start(disk: &SmallDisk, options: &str) -> (Server, Connection) {
    let server = aof::start(disk.path(), options);
    let mut client = server.connect();
    wait_until("it has loaded its files", || matches!(client.run("QLEN q"), Value::Int(_)));
    (server, client)
}

const BOUND: [&str; 3] = ["a", "b", "c"];

/// What a node has confirmed and not delivered.
#[derive(Default)]
struct Backlog {
    next: usize,
    waiting: BTreeMap<&'static str, Vec<usize>>,
    delayed: u64,
}

impl Backlog {
    /// Adds plain, topic and a few delayed jobs until one is refused.
    fn fill(&mut self, client: &mut Connection) {
        let mut is_refused = false;
        while !is_refused {
            let numbers = self.next..self.next + 40;
            self.next = numbers.end;
            let line = |number: usize| match number {
                _ if number % 150 == 1 => format!("ADDJOB later {} 0 DELAY 3600", body(number)),
                _ if number.is_multiple_of(4) => format!("ADDJOB topic {} 0", body(number)),
                _ => format!("ADDJOB q {} 0", body(number)),
            };
            for (number, reply) in numbers.clone().zip(pipeline(client, numbers.map(line))) {
                if let Value::Error(_) = reply {
                    assert!(
                        ["MISCONF", "OOM"].iter().any(|code| text(&reply).starts_with(code)),
                        "{reply:?}"
                    );
                    is_refused = true;
                } else if number % 150 == 1 {
                    self.delayed += 1;
                } else {
                    let queues = if number.is_multiple_of(4) { &BOUND[..] } else { &["q"] };
                    queues.iter().for_each(|queue| self.waiting.entry(queue).or_default().push(number));
                }
            }
        }
    }

    fn len(&self) -> usize {
        self.waiting.values().map(Vec::len).sum()
    }

    fn drain(&mut self, client: &mut Connection) {
        for (queue, numbers) in std::mem::take(&mut self.waiting) {
            let mut taken = take(client, queue, numbers.len());
            taken.sort_unstable();
            assert_eq!(taken, numbers, "{queue}");
        }
    }
}

/// Fills, restarts, drains and restarts, ten times. Each time the disk must take `least` jobs again.
fn cycle(size: &str, options: &str, least: usize) {
    let Some(disk) = SmallDisk::mount(size) else { return };
    let (mut server, mut client) = start(&disk, options);
    BOUND.iter().for_each(|queue| _ = client.run(&format!("QBIND topic {queue}")));
    let mut backlog = Backlog::default();
    for round in 0..10 {
        wait_until("the disk is full again", || {
            backlog.fill(&mut client);
            backlog.len() >= least
        });
        assert_eq!(client.run("PING"), Value::status("PONG"), "workers can connect in round {round}");
        kill(server);
        (server, client) = start(&disk, options);
        backlog.drain(&mut client);
        assert_eq!(info(&mut client, "aof_last_write_status"), "ok", "round {round}");
        kill(server);
        (server, client) = start(&disk, options);
        assert_eq!(info_number(&mut client, "registered_jobs"), backlog.delayed, "round {round}");
    }
    assert_eq!(client.run("DEBUG AUDIT"), Value::ok());
}

#[test]
fn a_disk_is_filled_and_drained_under_always() {
    cycle("4m", "--appendfsync always", 600);
}

#[test]
fn a_disk_is_filled_and_drained_under_everysec() {
    cycle("4m", "--appendfsync everysec", 600);
}

#[test]
fn a_disk_is_filled_and_drained_without_fsync() {
    cycle("4m", "--appendfsync no", 600);
}

#[test]
fn a_disk_with_segments_is_filled_and_drained_under_always() {
    cycle("5m", "--appendfsync always --maxmemory 1mb", 1200);
}

#[test]
fn a_disk_with_segments_is_filled_and_drained_under_everysec() {
    cycle("5m", "--appendfsync everysec --maxmemory 1mb", 1200);
}

#[test]
fn a_disk_with_segments_is_filled_and_drained_without_fsync() {
    cycle("5m", "--appendfsync no --maxmemory 1mb", 1200);
}

#[test]
fn a_node_starts_on_a_disk_that_another_program_has_filled_and_recovers_when_drained() {
    let Some(disk) = SmallDisk::mount("4m") else { return };
    let (server, mut client) = start(&disk, "");
    add(&mut client, "q", 0..1000, "");
    disk.fill();
    kill(server);
    let (server, mut client) = start(&disk, "");
    // One of these acknowledgements meets the full disk.
    assert_eq!(take(&mut client, "q", 500), Vec::from_iter(0..500));
    // This rewrite fails, and must not stand in the way of the next.
    client.run("BGREWRITEAOF");
    assert_eq!(take(&mut client, "q", 500), Vec::from_iter(500..1000));
    wait_until("jobs are accepted", || !ids_of(&client.run("ADDJOB other job 0")).is_empty());
    kill(server);
    let (_server, mut client) = start(&disk, "");
    assert_eq!(["QLEN q", "QLEN other"].map(|line| client.run(line)), [0, 1].map(Value::Int));
}

#[test]
fn the_job_that_meets_a_disk_filled_by_another_program_is_answered() {
    let Some(disk) = SmallDisk::mount("4m") else { return };
    let (server, mut client) = start(&disk, "");
    // These do not fit into the ballast, so the node cannot help itself.
    add(&mut client, "q", 0..500, "");
    let line = format!("ADDJOB q {} 0", "x".repeat(9000));
    let free_disk = |client: &mut Connection| {
        fs::remove_file(disk.path().join("filler")).expect("it exists");
        wait_until("jobs are accepted", || !ids_of(&client.run(&line)).is_empty());
    };
    // A thread of the server may notice the full disk before the job runs. The job is then refused, and the test begins again.
    wait_until("the job meets the full disk", || {
        let frozen = freeze(&server);
        disk.fill();
        client.send(&words(&line));
        drop(frozen);
        let reply = text(&client.reply());
        let is_refused = reply.starts_with("MISCONF");
        assert!(is_refused || reply.starts_with("IOERR"), "{reply}");
        if is_refused {
            free_disk(&mut client);
        }
        !is_refused
    });
    let mut client = server.connect();
    assert!(text(&client.run(&line)).starts_with("MISCONF"));
    free_disk(&mut client);
}

#[test]
fn jobs_that_fanned_out_on_a_full_disk_survive_a_purge_of_their_topic_and_a_restart() {
    let Some(disk) = SmallDisk::mount("4m") else { return };
    let (server, mut client) = start(&disk, "");
    client.run("QBIND topic bound");
    let poison = text(&client.run("ADDJOB other poison 0"));
    client.run(&format!("NACK {poison} DEAD"));
    add(&mut client, "other", 0..10, "");
    let delayed = ids_of(&client.run(&format!("ADDJOBS topic 0 DELAY 3600 BODIES{}", " x".repeat(300))));
    disk.fill();
    // The purge comes before the node can know that its next write fails.
    let replies =
        pipeline(&mut client, [format!("ENQUEUE {}", delayed.join(" ")), "QPURGE topic".to_owned()]);
    assert!(text(&replies[1]).starts_with("MISCONF"), "{replies:?}");
    assert_eq!((client.run("QPURGE other"), client.run("QLEN other")), (Value::ok(), Value::Int(0)));
    kill(server);
    fs::remove_file(disk.path().join("filler")).expect("it exists");
    let (_server, mut client) = start(&disk, "");
    client.run(&format!("ENQUEUE {}", delayed.join(" ")));
    wait_until("all jobs have fanned out", || client.run("QLEN bound") == Value::Int(300));
}

#[test]
fn segments_with_purged_jobs_are_freed_after_a_restart_on_a_full_disk() {
    let Some(disk) = SmallDisk::mount("12m") else { return };
    let (server, mut client) = start(&disk, "--maxmemory 2mb");
    add(&mut client, "purged", 0..100, "");
    add(&mut client, "q", 0..3500, "");
    client.run("QPURGE purged");
    disk.fill();
    kill(server);
    let (_server, mut client) = start(&disk, "--maxmemory 2mb");
    assert_eq!(take(&mut client, "q", 3500), Vec::from_iter(0..3500));
    wait_until("the segments are gone", || segments(disk.path()).is_empty());
    wait_until("jobs are accepted", || !ids_of(&client.run("ADDJOB q job 0")).is_empty());
}

#[test]
fn a_limit_on_the_size_of_files_is_survived() {
    if lacks("prlimit") {
        return;
    }
    let dir = Scratch::new();
    let server = aof::start(dir.path(), "");
    let limited =
        Command::new("prlimit").args(["--pid", &server.child.id().to_string(), "--fsize=100000"]).status();
    assert!(limited.expect("prlimit runs").success());
    let mut client = server.connect();
    for round in 0..20 {
        let numbers = round * 20..(round + 1) * 20;
        for number in numbers.clone() {
            let line = format!("ADDJOB q {} 0", body(number));
            wait_until("the job is accepted", || !ids_of(&client.run(&line)).is_empty());
        }
        assert_eq!(take(&mut client, "q", 20), Vec::from_iter(numbers));
    }
}

#[test]
fn jobs_that_the_node_adds_itself_wait_for_room() {
    let Some(disk) = SmallDisk::mount("8m") else { return };
    let (_server, mut client) = start(&disk, "");
    client.run("QCONF SET done keep 1h keep-body yes");
    let done = add(&mut client, "done", 0..5, "");
    assert_eq!(take(&mut client, "done", done.len()).len(), 5);
    let id = add(&mut client, "q", 0..1, "").remove(0);
    add(&mut client, "from", 0..5, "");
    client.run("GETJOB FROM q");
    let targets = ["to", "again", "ticks"];
    targets.iter().for_each(|queue| _ = client.run(&format!("PAUSE {queue} in")));
    for line in ["MOVE from to", "REPLAY done INTO again NAME r", "CRON SET tick EVERY 1 QUEUE ticks BODY x"]
    {
        let reply = client.run(line);
        assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
    }
    // A part of the reserve stays, so that the log can be written.
    disk.fill_except(128 << 10, &mut client);
    wait_until("the disk is low", || text(&client.run("ADDJOB probe x 0")).starts_with("MISCONF"));
    let refusal = text(&client.run("ADDJOB probe x 0"));
    assert!(
        refusal.split_once("The largest queues are: ").is_some_and(|(_, names)| names.contains("from")),
        "{refusal}"
    );
    targets.iter().for_each(|queue| _ = client.run(&format!("PAUSE {queue} none")));
    let then = format!("ACKJOB {id} THEN ADDJOB next x 0");
    assert!(text(&client.run(&then)).starts_with("MISCONF"));
    assert_eq!(targets.map(|queue| client.run(&format!("QLEN {queue}"))), [0, 0, 0].map(Value::Int));
    let [free, reserve, low] =
        ["free", "reserve", "low"].map(|name| info_number(&mut client, &format!("aof_disk_{name}")));
    assert!(free > 0 && free < reserve && low == 1, "{free} bytes are free, {reserve} are reserved");
    fs::remove_file(disk.path().join("filler")).expect("it exists");
    wait_until("they go on", || {
        let [to, again, ticks] = targets.map(|queue| client.run(&format!("QLEN {queue}")));
        (to, again) == (Value::Int(5), Value::Int(5)) && ticks != Value::Int(0)
    });
    assert_eq!(client.run(&format!("ACKJOB {id}")), Value::Int(1), "it was not acknowledged");
    assert_eq!(client.run("QLEN next"), Value::Int(0));
    assert_eq!(info(&mut client, "aof_disk_low"), "0");
}

#[test]
fn a_repeated_acknowledgement_that_meets_a_write_failure_is_answered() {
    if lacks("prlimit") {
        return;
    }
    let dir = Scratch::new();
    let server = aof::start(dir.path(), "");
    let mut client = server.connect();
    let id = add(&mut client, "q", 0..20, "").remove(0);
    let limited =
        Command::new("prlimit").args(["--pid", &server.child.id().to_string(), "--fsize=1000"]).status();
    assert!(limited.expect("prlimit runs").success());
    let replies = pipeline(&mut client, ["ACKJOB", "ACKJOB", "FASTACK"].map(|name| format!("{name} {id}")));
    assert_eq!(replies, [1, 0, 0].map(Value::Int));
}

/// Fills the disk with small jobs, and has workers send these commands for all of them, as fast as they can.
fn fill_and_work(options: &str, commands: &[&str], finish: impl Fn(&mut Connection, usize)) {
    let Some(disk) = SmallDisk::mount("4m") else { return };
    let (server, mut client) = start(&disk, "");
    let mut ids = Vec::new();
    while let id @ Value::Status(_) = client.run(&format!("ADDJOB q {:0300} 0 {options}", ids.len())) {
        ids.push(text(&id));
    }
    for command in commands {
        assert_eq!(ids_of(&client.run("GETJOB NOHANG COUNT 100000 FROM q")).len(), ids.len());
        let command = command.replace("TEXT", &"t".repeat(4000));
        let replies = pipeline(&mut client, ids.iter().map(|id| command.replace("ID", id)));
        assert!(replies.iter().all(|reply| *reply == Value::Int(1)), "{command:.20}");
        assert_eq!(info(&mut client, "aof_last_write_status"), "ok", "{command:.20}");
    }
    finish(&mut client, ids.len());
    kill(server);
    assert_eq!(info_number(&mut start(&disk, "").1, "registered_jobs"), 0);
}

#[test]
fn all_jobs_of_a_full_disk_can_fail_and_become_dead_letters() {
    let nack = "NACK ID DELAY 0 REASON TEXT";
    fill_and_work("", &[nack, nack, "NACK ID DEAD REASON TEXT"], |client, mut left| {
        while left > 0 {
            let ids = ids_of(&client.run("GETJOB COUNT 100 FROM q.dead"));
            client.run(&format!("ACKJOB {}", ids.join(" ")));
            left -= ids.len();
        }
        wait_until("it takes jobs again", || info_number(client, "aof_disk_low") == 0);
    });
}

#[test]
fn workers_empty_a_disk_that_is_full_of_chained_jobs() {
    let Some(disk) = SmallDisk::mount("8m") else { return };
    let (_server, mut client) = start(&disk, "");
    while let Value::Array(_) =
        client.run(&format!("ADDJOBS first 0 BODIES{}", format!(" {:01000}", 0).repeat(20)))
    {}
    while let ids @ [_, ..] = &ids_of(&client.run("GETJOB NOHANG COUNT 20 FROM first"))[..] {
        let replies =
            pipeline(&mut client, ids.iter().map(|id| format!("ACKJOB {id} THEN ADDJOB second x 0")));
        assert_eq!(replies.iter().find(|reply| matches!(reply, Value::Error(_))).map(text), None);
        let successors = ids_of(&client.run("GETJOB COUNT 20 FROM second"));
        client.run(&format!("ACKJOB {}", successors.join(" ")));
    }
    assert_eq!(info_number(&mut client, "registered_jobs"), 0);
}

#[test]
fn every_spilled_job_of_a_full_disk_can_end_with_a_successor_of_its_size() {
    let Some(disk) = SmallDisk::mount("24m") else { return };
    let (_server, mut client) = start(&disk, "--appendfsync always --maxmemory 4mb");
    let (body, mut added) = ("x".repeat(8192), 0);
    wait_until("the disk is full", || {
        loop {
            match client.run(&format!("ADDJOBS first 0 BODIES{}", format!(" {body}").repeat(5))) {
                Value::Array(ids) => added += ids.len() as i64,
                refusal => break text(&refusal).starts_with("MISCONF") && added > 1500,
            }
        }
    });
    for _ in 0..added {
        let id = ids_of(&client.run("GETJOB FROM first")).remove(0);
        let then = format!("ACKJOB {id} THEN ADDJOB second {body} 0");
        wait_until("the job ends", || !matches!(client.run(&then), Value::Error(_)));
    }
    assert_eq!(client.run("QLEN second"), Value::Int(added));
}

/// `docs/operations/sizing.md` gives the disk as four times the memory, 300 bytes for each job, and a margin.
#[test]
fn a_disk_holds_as_many_small_replicated_jobs_as_the_manual_says() {
    const SIZE: u64 = 8 << 20;
    let Some(disk) = SmallDisk::mount(&SIZE.to_string()) else { return };
    for body in ["x".to_owned(), "x".repeat(100)] {
        let dirs = [Scratch::new(), Scratch::new()];
        let (small, mut client) = crate::storage::spill::join(disk.path(), &[]);
        let (second, _) = crate::storage::spill::join(dirs[0].path(), &[&small]);
        let (third, _) = crate::storage::spill::join(dirs[1].path(), &[&small, &second]);
        for server in [&small, &second, &third] {
            server.connect().run("CONFIG SET maxmemory 1gb");
        }
        let batch = format!("ADDJOBS q 0 REPLICATE 3 BODIES{}", format!(" {body}").repeat(100));
        while let Value::Array(_) = client.run(&batch) {}
        let (jobs, memory) =
            (info_number(&mut client, "registered_jobs"), info_number(&mut client, "mem_jobs"));
        // The margin and the spare space of the lock file each take a 32nd of a small disk.
        assert!(4 * memory + 300 * jobs + SIZE / 16 >= SIZE, "{jobs} jobs of {} bytes", body.len());
        while let ids @ [_, ..] = &ids_of(&client.run("GETJOB NOHANG COUNT 100 FROM q"))[..] {
            client.run(&format!("ACKJOB {}", ids.join(" ")));
        }
        assert_eq!(info(&mut client, "aof_last_write_status"), "ok");
        kill(small);
        fs::read_dir(disk.path())
            .expect("it is mounted")
            .flatten()
            .for_each(|file| _ = fs::remove_file(file.path()));
    }
}

#[test]
fn results_that_a_full_disk_has_no_room_for_are_dropped() {
    fill_and_work("KEEP 1h", &["ACKJOB ID RESULT TEXT"], |_, _| {});
}

#[test]
fn a_nearly_full_disk_fails_the_check_and_keeps_the_node_ready_for_workers() {
    let Some(disk) = SmallDisk::mount("8m") else { return };
    let http = Http::start(&["--appendonly", "yes", "--dir", &disk.path().to_string_lossy()]);
    let mut client = http.server.connect();
    wait_until("it is ready", || http.get("/health/ready").code == 200);
    disk.fill_except(128 << 10, &mut client);
    wait_until("the disk is low", || text(&client.run("ADDJOB probe x 0")).starts_with("MISCONF"));
    assert_eq!(
        ["", "?exclude=memory"].map(|query| http.get(&format!("/health/ready{query}")).code),
        [503, 200]
    );
    let address = format!("127.0.0.1:{}", http.server.port);
    let check = Command::new(env!("CARGO_BIN_EXE_disque")).args(["--cluster", "check", &address]).output();
    let check = check.expect("it runs");
    assert_eq!(check.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&check.stdout).contains("its disk is nearly full"), "{check:?}");
}

#[test]
fn results_leave_room_for_jobs_until_they_fill_the_disk_and_are_then_named() {
    let Some(disk) = SmallDisk::mount("8m") else { return };
    let (_server, mut client) = start(&disk, "");
    let finish_job = |client: &mut Connection| {
        let reply = client.run("ADDJOB q x 0 KEEP 1h");
        let id = ids_of(&reply).pop()?;
        assert_eq!(client.run(&format!("ACKJOB {id} RESULT {}", "r".repeat(2000))), Value::Int(1));
        Some(id)
    };
    // These results take a third of the disk.
    let mut last = None;
    for _ in 0..1300 {
        last = finish_job(&mut client);
        assert!(last.is_some(), "a job is refused");
    }
    let shown = client.run(&format!("WAITJOB {}", last.unwrap()));
    assert!(crate::security::acl::all_text(&shown).contains("rrrr"), "{shown:?}");
    wait_until("the results are named", || {
        while finish_job(&mut client).is_some() {}
        text(&client.run("ADDJOB other x 0")).contains("results of finished jobs")
    });
    let health = text(&client.run("INFO health"));
    assert!(health.contains("QPURGE") && !health.contains("add workers"), "{health}");
    assert_eq!(info(&mut client, "aof_last_write_status"), "ok");
    client.run("QPURGE q");
    wait_until("jobs are accepted", || finish_job(&mut client).is_some());
}
