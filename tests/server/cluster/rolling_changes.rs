//! Changes of a running cluster, one node after the other, while producers and workers go on.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use disque::client::{AddOptions, Client, Config, Error, GetOptions};
use disque::resp::Value;

use crate::clusters::{join, reaches};
use crate::support::{Scratch, Server, free_port};
use crate::tools::{alone, info_number, launch_at, signal, wait_until, wait_within, words};

/// Bodies of jobs.
type Bodies = BTreeSet<String>;

pub struct Member {
    pub server: Server,
    dir: Scratch,
    http_port: u16,
}

impl Member {
    /// Three that know each other.
    pub fn three() -> Vec<Member> {
        let members: Vec<Member> = (0..3).map(|_| Member::start(free_port(), Scratch::new())).collect();
        join(members.iter().map(|member| &member.server));
        members
    }

    /// Ends the process without a warning, and starts it again at the same port.
    pub fn kill_and_restart(self) -> Member {
        let Member { mut server, dir, .. } = self;
        server.child.kill().expect("the child is ours");
        server.child.wait().expect("the child is ours");
        Member::start(server.port, dir)
    }

    fn start(port: u16, dir: Scratch) -> Member {
        let http_port = free_port();
        let args = words(&format!(
            "--port {port} --http-port {http_port} --bind 127.0.0.1 --appendonly yes --logfile log"
        ));
        let server = launch_at(port, dir.path(), &args, b"").expect("the port is free");
        Member { server, dir, http_port }
    }

    fn is_ready(&self) -> bool {
        let (mut stream, mut reply) =
            (TcpStream::connect(("127.0.0.1", self.http_port)).expect("it listens"), Vec::new());
        let request = b"GET /health/ready HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
        stream.write_all(request).and_then(|()| stream.read_to_end(&mut reply)).expect("it answers");
        crate::http::endpoints::answer(&reply).code == 200
    }

    /// Ends the process as a service manager does, and starts it again at the same port.
    fn restart(self) -> Member {
        let Member { mut server, dir, .. } = self;
        signal(&server, "TERM");
        assert_eq!(server.wait(), Some(0));
        Member::start(server.port, dir)
    }

    /// Whether it has links to two others, which answer.
    pub fn is_whole(&self) -> bool {
        reaches(&self.server, 2)
    }
}

/// The addresses of all, beginning with one of them.
pub fn config(members: &[Member], first: usize) -> Config {
    let ports = (0..members.len()).map(|n| members[(first + n) % members.len()].server.port);
    let addresses: Vec<String> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
    Config::new(&addresses.join(",")).expect("well-formed addresses").refresh(Duration::from_secs(3600))
}

/// Ends the threads when the test ends, also if it fails: it would wait for them.
struct Stop<'a>([&'a AtomicBool; 2]);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.iter().for_each(|stop| stop.store(true, Ordering::Relaxed));
    }
}

/// Adds jobs until it is told to stop: which were confirmed, and what the servers refused. A job whose reply is lost
/// with the connection is added again at another node.
fn produce(config: Config, name: &str, options: &AddOptions, stop: &AtomicBool) -> (Bodies, Vec<String>) {
    let (mut confirmed, mut refused) = (Bodies::new(), Vec::new());
    let mut client = Client::new(config);
    while !stop.load(Ordering::Relaxed) {
        let body = format!("{name}-{}", confirmed.len());
        match client.add_job_with("q", &body, options) {
            Ok(_) => drop(confirmed.insert(body)),
            Err(Error::Lost { .. } | Error::Unreachable { .. }) => {}
            Err(error) => refused.push(error.to_string()),
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    (confirmed, refused)
}

fn work(config: Config, done: &Mutex<Bodies>, stop: &AtomicBool) {
    let mut client = Client::new(config);
    let options = GetOptions::new().timeout(Duration::from_millis(100)).count(10);
    while !stop.load(Ordering::Relaxed) {
        for job in client.get_jobs(&["q"], options).unwrap_or_default() {
            done.lock().expect("nobody panics").insert(String::from_utf8_lossy(&job.body).into_owned());
            let _ = client.ack(&[job.id]);
        }
    }
}

/// Changes something at one member after the other, in so many rounds, while producers and workers go on. Nobody may see an
/// error, and no job may be lost.
fn change_under_load(rounds: usize, mut change: impl FnMut(usize, Member) -> Member) {
    let mut members = Member::three();
    let configs: Vec<Config> = (0..3).map(|first| config(&members, first)).collect();
    let by_default = AddOptions::new().retry(Duration::from_secs(2)).timeout(Duration::from_secs(10));
    let strict = by_default.clone().replicate(3);
    let (producers_stop, workers_stop, done) =
        (AtomicBool::new(false), AtomicBool::new(false), Mutex::default());
    std::thread::scope(|scope| {
        let _stop = Stop([&producers_stop, &workers_stop]);
        let (stop, done) = (&producers_stop, &done);
        let producers: Vec<_> = (0..6)
            .map(|n| {
                let (config, options) = (configs[n % 3].clone(), if n < 3 { &strict } else { &by_default });
                scope.spawn(move || produce(config, &format!("producer-{n}"), options, stop))
            })
            .collect();
        for config in &configs {
            let (config, stop) = (config.clone(), &workers_stop);
            scope.spawn(move || work(config, done, stop));
        }
        for (round, n) in (0..rounds).flat_map(|round| (0..3).map(move |n| (round, n))) {
            let before = done.lock().expect("nobody panics").len();
            wait_until("work goes on", || done.lock().expect("nobody panics").len() > before + 100);
            // While a node that started empty waits for its replicas, a member that stops is suspected at once.
            wait_until("all nodes are ready", || members.iter().all(Member::is_ready));
            let member = change(round, members.remove(n));
            members.insert(n, member);
            wait_until("the node is back", || members.iter().all(Member::is_whole));
        }
        producers_stop.store(true, Ordering::Relaxed);
        let results: Vec<(Bodies, Vec<String>)> =
            producers.into_iter().map(|producer| producer.join().expect("it ends")).collect();
        let refused: Vec<&String> = results.iter().flat_map(|(_, refused)| refused).collect();
        let confirmed: Bodies = results.iter().flat_map(|(confirmed, _)| confirmed.clone()).collect();
        println!("{} jobs, {} refused", confirmed.len(), refused.len());
        wait_until("all jobs that were confirmed are done", || {
            confirmed.is_subset(&done.lock().expect("nobody panics"))
        });
        assert_eq!(refused, Vec::<&String>::new());
        // The workers go on: jobs whose reply was lost may come twice, and the second one late.
        for member in &members {
            let mut connection = member.server.connect();
            // After a fault, nodes ask each other about acknowledged jobs at growing intervals.
            wait_within(Duration::from_secs(90), "nothing is left", || {
                info_number(&mut connection, "registered_jobs") == 0
            });
        }
    });
}

#[test]
fn a_rolling_restart_shows_no_producer_an_error() {
    let _turn = alone();
    change_under_load(1, |_, member| member.restart());
}

/// As the manual describes it: first all nodes know the secret, then all must, and then it is another one.
#[test]
fn a_running_cluster_gets_a_secret_and_changes_it_without_an_error() {
    let _turn = alone();
    let (old, new) = ("0123456789abcdef", "fedcba9876543210");
    let steps = [
        format!("CONFIG SET cluster-auth optional cluster-secret {old}"),
        "CONFIG SET cluster-auth required".to_owned(),
        format!("CONFIG SET cluster-secret {old},{new}"),
        format!("CONFIG SET cluster-secret {new},{old}"),
        format!("CONFIG SET cluster-secret {new}"),
    ];
    change_under_load(steps.len(), |round, member| {
        let mut connection = member.server.connect();
        assert_eq!(connection.run(&steps[round]), Value::ok());
        if round > 0 {
            wait_until("all its links are sealed", || {
                info_number(&mut connection, "cluster_links_sealed") == 4
            });
        }
        member
    });
}

/// As the manual describes it: each step on all nodes before the next.
#[test]
fn a_running_cluster_gets_a_name_a_secret_and_tls_without_an_error() {
    let _turn = alone();
    let steps = [
        "CONFIG SET cluster-name shop cluster-auth optional cluster-secret 0123456789abcdef tls-cluster accept \
         tls-cert-file server.crt tls-key-file server.key tls-ca-cert-file authority.crt",
        "CONFIG SET cluster-auth required tls-cluster connect",
        "CONFIG SET tls-cluster yes",
    ];
    change_under_load(steps.len(), |round, member| {
        for name in ["server.crt", "server.key", "authority.crt"] {
            std::fs::copy(crate::security::tls::file(name), member.dir.path().join(name))
                .expect("it can be copied");
        }
        let mut connection = member.server.connect();
        assert_eq!(connection.run(steps[round]), Value::ok());
        if round == 2 {
            for field in ["cluster_links_tls", "cluster_links_sealed"] {
                wait_until(field, || info_number(&mut connection, field) == 4);
            }
        }
        member
    });
}
