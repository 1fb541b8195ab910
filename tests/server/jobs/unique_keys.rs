//! Jobs with keys on real servers: producers that repeat themselves until there is an answer, while connections are cut and
//! nodes are killed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use disque::client::{AddOptions, Client, Config, GetOptions};
use disque::resp::Value;

use crate::budget::is_full;
use crate::cluster::rolling_changes::{Member, config};
use crate::support::{PATIENCE, decode, free_port, request};
use crate::tools::{alone, wait_within};

/// IDs of the jobs that wait, by body.
type Jobs = BTreeMap<String, BTreeSet<String>>;

/// Takes jobs from all nodes until there are so many bodies, and then until the queues are drained and no new job comes.
/// Those that come again after their retry time may never cease.
fn fetch(members: &[Member], expected: usize) -> Jobs {
    const MOST: usize = 1000;
    let mut jobs = Jobs::new();
    let options = GetOptions::new().timeout(Duration::from_millis(200)).count(MOST as u32);
    let mut clients: Vec<Client> = (0..members.len()).map(|n| Client::new(config(members, n))).collect();
    wait_within(3 * PATIENCE, "all jobs are there", || {
        let mut may_be_more = false;
        for client in &mut clients {
            let came = client.get_jobs(&["q"], options).expect("the nodes run");
            may_be_more |= came.len() == MOST;
            for job in came {
                let ids = jobs.entry(String::from_utf8_lossy(&job.body).into_owned()).or_default();
                may_be_more |= ids.insert(job.id.to_string());
            }
        }
        !may_be_more && jobs.len() >= expected
    });
    jobs
}

/// Lets one request through to a server, and cuts two of three connections: before the answer, or instead of it.
fn cut_connections(listener: &TcpListener, server: u16, served: &AtomicUsize) {
    for client in listener.incoming() {
        let Ok(mut client) = client else { return };
        let number = served.fetch_add(1, Ordering::Relaxed);
        let mut buffer = [0; 4096];
        let Ok(len @ 1..) = client.read(&mut buffer) else { return };
        let mut node = TcpStream::connect((Ipv4Addr::LOCALHOST, server)).expect("the server runs");
        node.write_all(&buffer[..len]).expect("the server reads");
        if number.is_multiple_of(3) {
            continue;
        }
        let len = node.read(&mut buffer).expect("the server answers");
        if number % 3 == 1 {
            let _ = client.write_all(&buffer[..len]);
        }
    }
}

/// The answer to one request on a connection of its own, if there is one.
fn ask(port: u16, words: &[&str]) -> Option<Value> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?;
    stream.write_all(&request(words)).ok()?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).ok()?;
    decode(&answer).map(|(value, _)| value)
}

#[test]
fn retries_after_lost_replies_add_each_job_once() {
    const JOBS: usize = 200;
    let members = Member::three();
    let (ports, served) = ([free_port(), free_port()], AtomicUsize::new(0));
    let listeners = ports.map(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("it is free"));
    std::thread::scope(|scope| {
        for (listener, member) in listeners.iter().zip(&members) {
            let (server, served) = (member.server.port, &served);
            scope.spawn(move || cut_connections(listener, server, served));
        }
        for number in 0..JOBS {
            let body = number.to_string();
            let words = ["ADDJOB", "q", &body, "2000", "RETRY", "600", "DEDUP", &body, "WINDOW", "10m"];
            // The next try is at the other node.
            let mut tries = ports.iter().cycle().map(|port| ask(*port, &words));
            let is_added = |answer: &Option<Value>| matches!(answer, Some(Value::Status(_)));
            assert!(tries.by_ref().take(1000).any(|answer| is_added(&answer)), "job {number}");
        }
        // An empty connection ends the threads.
        ports.iter().for_each(|port| drop(TcpStream::connect((Ipv4Addr::LOCALHOST, *port))));
    });
    let cut = served.load(Ordering::Relaxed) - JOBS;
    assert!(cut > JOBS, "most requests had no answer");
    let jobs = fetch(&members, JOBS);
    assert_eq!(jobs.len(), JOBS);
    let doubled: Vec<_> = jobs.iter().filter(|(_, ids)| ids.len() > 1).collect();
    assert!(doubled.is_empty(), "{cut} answers were lost: {doubled:?}");
}

/// How much the storm does; all of it with `DISQUE_TESTS=full`.
struct Size {
    producers: usize,
    adds: usize,
    keys: usize,
}

impl Size {
    fn now() -> Size {
        match is_full() {
            true => Size { producers: 1000, adds: 100_000, keys: 10_000 },
            false => Size { producers: 30, adds: 3000, keys: 300 },
        }
    }
}

/// Adds until there is an answer, and notes the ID that the key got.
fn produce(config: Config, next: &AtomicUsize, size: &Size, answers: &Mutex<Jobs>) {
    let mut client = Client::new(config);
    let options =
        AddOptions::new().replicate(2).retry(Duration::from_secs(5)).timeout(Duration::from_secs(5));
    loop {
        let number = next.fetch_add(1, Ordering::Relaxed);
        if number >= size.adds {
            return;
        }
        // Those who add the same key do so at about the same time.
        let key = (number / (size.adds / size.keys)).to_string();
        let options = options.clone().key(key.as_str()).window(Duration::from_secs(3600));
        let until = Instant::now() + 3 * PATIENCE;
        let id = loop {
            match client.add_job_with("q", &key, &options) {
                Ok(id) => break id.to_string(),
                Err(error) => assert!(Instant::now() < until, "key {key}: {error}"),
            }
            std::thread::sleep(Duration::from_millis(20));
        };
        answers.lock().expect("nobody panics").entry(key).or_default().insert(id);
    }
}

/// A kill can double the keys that are being added, so slow producers must not meet more kills than fast ones.
const ADDS_PER_KILL: usize = 250;

/// How many keys had several jobs after many producers added each ten times. None may have none.
fn storm(has_kills: bool) -> usize {
    let size = Size::now();
    let mut members = Member::three();
    let configs: Vec<Config> = (0..3).map(|first| config(&members, first)).collect();
    let (next, answers) = (AtomicUsize::new(0), Mutex::new(Jobs::new()));
    let mut kills = 0;
    std::thread::scope(|scope| {
        for producer in 0..size.producers {
            let (config, next, size, answers) = (configs[producer % 3].clone(), &next, &size, &answers);
            scope.spawn(move || produce(config, next, size, answers));
        }
        while has_kills && next.load(Ordering::Relaxed) < size.adds {
            let member = members.remove(0).kill_and_restart();
            members.push(member);
            kills += 1;
            wait_within(3 * PATIENCE, "the node is back", || members.iter().all(Member::is_whole));
            let next_kill = size.adds.min(kills * ADDS_PER_KILL);
            wait_within(3 * PATIENCE, "the producers go on", || next.load(Ordering::Relaxed) >= next_kill);
        }
    });
    let answers = answers.into_inner().expect("nobody panics");
    let jobs = fetch(&members, size.keys);
    assert_eq!((answers.len(), jobs.len()), (size.keys, size.keys), "no key is without a job");
    let doubled = jobs.iter().filter(|(_, ids)| ids.len() > 1).count();
    println!("{} adds of {} keys, {kills} kills: {doubled} keys had several jobs", size.adds, size.keys);
    doubled
}

#[test]
fn many_producers_of_the_same_keys_make_one_job_for_each() {
    let _turn = alone();
    assert_eq!(storm(false), 0);
}

#[test]
fn every_key_gets_a_job_although_nodes_are_killed() {
    let _turn = alone();
    let doubled = storm(true);
    assert!(doubled * 100 <= Size::now().keys, "{doubled} keys had several jobs");
}
