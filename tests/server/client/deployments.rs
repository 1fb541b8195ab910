//! The Rust client behind a load balancer, and through deploys and outages.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use disque::client::{AddOptions, Client, Config, End, Error, Failure, GetOptions, Worker};

use crate::client::basics::{client, pair};
use crate::client::worker::{Running, number, worker};
use crate::support::{PATIENCE, Server, free_port};
use crate::tools::wait_until;

const HOUR: Duration = Duration::from_secs(3600);

/// Gives each connection to the next server. While it is down, it ends every connection that sends something.
#[derive(Default)]
struct Balancer {
    is_down: AtomicBool,
    refused: AtomicUsize,
}

impl Balancer {
    fn start(servers: &[&Server]) -> (Arc<Balancer>, Config) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let config = Config::new(&listener.local_addr().expect("bound").to_string()).expect("an address");
        let ports: Vec<u16> = servers.iter().map(|server| server.port).collect();
        let balancer = Arc::new(Balancer::default());
        let shared = Arc::clone(&balancer);
        std::thread::spawn(move || -> std::io::Result<()> {
            for port in ports.iter().cycle() {
                let (socket, upstream) = (listener.accept()?.0, TcpStream::connect(("127.0.0.1", *port))?);
                let (mut back, mut replies, shared) =
                    (socket.try_clone()?, upstream.try_clone()?, shared.clone());
                std::thread::spawn(move || std::io::copy(&mut replies, &mut back));
                std::thread::spawn(move || shared.forward(socket, upstream));
            }
            Ok(())
        });
        (balancer, config)
    }

    fn forward(&self, mut socket: TcpStream, mut upstream: TcpStream) {
        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = socket.read(&mut buffer) {
            if self.is_down.load(Ordering::SeqCst) {
                self.refused.fetch_add(1, Ordering::SeqCst);
                break;
            }
            let _ = upstream.write_all(&buffer[..length]);
        }
        let _ = [socket, upstream].map(|stream| stream.shutdown(Shutdown::Both));
    }
}

/// Two nodes that announce client ports on which nobody listens.
fn hidden_pair() -> (Server, Server) {
    let (one, two) = pair();
    for (server, other) in [(&one, &two), (&two, &one)] {
        let port = free_port().to_string();
        client(server).command(&["CONFIG", "SET", "cluster-announce-port", &port]).expect("CONFIG SET");
        wait_until("the other node lists the port", || {
            client(other).other_nodes()[0].port.to_string() == port
        });
    }
    (one, two)
}

#[test]
fn dead_letters_and_renewals_reach_every_node_through_a_balancer() -> Result<(), Error> {
    let (one, two) = hidden_pair();
    let alone = AddOptions::new().replicate(1).retry(HOUR);
    for server in [&one, &two] {
        let id = client(server).add_job_with("mail", "x", &alone)?;
        client(server).nack_because(&id, &Failure::from("broken").for_good())?;
    }
    let (_, config) = Balancer::start(&[&one, &two]);
    assert_eq!(Client::new(config).dead_letters("mail", 10)?.len(), 2);

    // The worker's first connection leads to the node with the job, and its second to the other.
    let (_, config) = Balancer::start(&[&one, &two]);
    let id = client(&one).add_job_with("q", "x", &alone)?;
    let worker = Worker::new(config, ["q"]);
    let stop = worker.stop_handle();
    let report = worker.run_with(|_, context| {
        stop.stop();
        context.progress("half");
        wait_until("the lease is renewed", || {
            client(&one).show(&id).expect("SHOW").is_some_and(|shown| shown.text("progress").is_some())
        });
        context.check()
    })?;
    assert_eq!(report.done, 1);
    Ok(())
}

#[test]
fn a_job_that_fails_during_an_outage_is_given_back_afterwards() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    let id = client.add_job_with("q", "x", &AddOptions::new().retry(HOUR).backoff(HOUR, HOUR))?;
    let (balancer, config) = Balancer::start(&[&server]);
    let outage = Arc::clone(&balancer);
    let running = Running::start(Worker::new(config.rounds(1), ["q"]), move |_, _| {
        outage.is_down.store(true, Ordering::SeqCst);
        Err("broken".into())
    });
    wait_until("the worker has tried", || balancer.refused.load(Ordering::SeqCst) > 3);
    balancer.is_down.store(false, Ordering::SeqCst);
    wait_until("the job is given back", || number(&mut client, &id, "nacks") == Some(1));
    assert_eq!(running.stop().failed, 1);
    Ok(())
}

#[test]
fn a_deploy_uses_up_no_attempt() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    client.add_job_with("q", "x", &AddOptions::new().max_deliveries(1))?;
    let (started, start) = mpsc::channel();
    let running = Running::start(worker(&server).grace(Duration::ZERO), move |_, context| {
        started.send(())?;
        Ok(context.sleep(PATIENCE)?)
    });
    start.recv_timeout(PATIENCE).expect("the job starts");
    running.stop();
    assert_eq!(client.get_jobs(&["q", "q.dead"], GetOptions::new())?[0].queue, b"q");
    Ok(())
}

#[test]
fn a_worker_names_its_connections() {
    let server = Server::start(&[]);
    let running = Running::start(worker(&server), |_, _| Ok(()));
    let suffix = format!(":{}", std::process::id());
    wait_until("a connection has the name", || {
        let list = client(&server).command(&["CLIENT", "LIST"]).expect("CLIENT LIST");
        let list = String::from_utf8_lossy(list.bytes().expect("text")).into_owned();
        list.split(' ').any(|field| field.starts_with("name=") && field.ends_with(&suffix))
    });
    running.stop();
}

#[derive(Debug)]
struct Outer(Error);

impl std::fmt::Display for Outer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("outer")
    }
}

impl std::error::Error for Outer {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.0)
    }
}

#[test]
fn a_snooze_uses_up_no_attempt_and_a_failure_has_its_causes() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    client.add_job_with("q", "x", &AddOptions::new().max_deliveries(1))?;
    let running = Running::start(worker(&server), |job, _| match job.additional_deliveries {
        0..3 => Err(Failure::from("busy").snooze(Duration::from_millis(1))),
        _ => Err(Failure::from_error(&Outer(Error::Invalid("inner")))),
    });
    wait_until("the job is dead", || client.queue_len("q.dead").expect("QLEN") == 1);
    assert_eq!(running.stop().failed, 4);
    let letter = client.dead_letters("q", 1)?.remove(0);
    let cause = letter.last_error.as_deref().and_then(|text| text.lines().nth(1));
    assert_eq!((letter.deliveries, cause), (1, Some(&*format!("Caused by: {}", Error::Invalid("inner")))));
    let first_line = letter.last_error.as_deref().and_then(|text| text.lines().next());
    assert_eq!(first_line, Some(&*format!("outer (caused by {})", Error::Invalid("inner"))));
    Ok(())
}

#[test]
fn a_refused_successor_does_not_break_a_chain() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    let blocker = client.add_job("next", "blocker")?;
    let id = client.add_job_with("q", "x", &AddOptions::new().keep(HOUR).backoff(HOUR, HOUR))?;
    let running = Running::start(worker(&server), |_, context| {
        assert!(context.set_result("first"));
        context.then("next", "second", &AddOptions::new().max_len(1));
        Ok(())
    });
    wait_until("the job has failed", || number(&mut client, &id, "nacks") == Some(1));
    client.ack(&[blocker])?;
    client.enqueue(&[id])?;
    let end = End::Done { reason: "acknowledged".to_owned(), result: Some(b"first".to_vec()) };
    assert_eq!(client.wait(&[id], PATIENCE)?, [end]);
    let report = running.stop();
    assert_eq!((report.done, report.failed), (1, 1));
    let second = client.get_jobs(&["next"], GetOptions::new())?.remove(0);
    let third = client.chain(&second.id, "last", "third", &AddOptions::new())?;
    assert_eq!((&second.body[..], client.peek("last", 9)?[0].id), (&b"second"[..], third));
    Ok(())
}
