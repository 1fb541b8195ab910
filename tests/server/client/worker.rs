//! The Rust worker: cancellation, time limits, and jobs that fail.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::Duration;

use disque::client::{
    Aborted, AddOptions, Client, Config, Error, Failure, GetOptions, Job, JobContext, JobId, Policy, Report,
    Stop, Worker,
};

use crate::client::basics::{client, config, pair};
use crate::support::{PATIENCE, Server};
use crate::tools::wait_until;

const SECOND: Duration = Duration::from_secs(1);

pub fn worker(server: &Server) -> Worker {
    Worker::new(config(&[server]), ["q"]).first_renewal(Duration::from_millis(10))
}

pub struct Running(Stop, JoinHandle<Result<Report, Error>>);

impl Running {
    pub fn start(
        worker: Worker,
        work: impl FnMut(&Job, &mut JobContext) -> Result<(), Failure> + Send + 'static,
    ) -> Running {
        Running(worker.stop_handle(), std::thread::spawn(move || worker.run_with(work)))
    }

    pub fn stop(self) -> Report {
        self.0.stop();
        self.1.join().expect("no panic").expect("a node runs")
    }
}

/// Runs one job that waits for its signal after `provoke`.
fn reason_after(worker: Worker, mut provoke: impl FnMut(&Job, &Stop)) -> Aborted {
    let (stop, mut reason) = (worker.stop_handle(), None);
    let report = worker.run_with(|job, context| {
        provoke(job, &stop);
        let outcome = context.sleep(PATIENCE);
        reason = outcome.err();
        stop.stop();
        outcome
    });
    assert_eq!(report.expect("the server runs").failed, 1);
    reason.expect("the signal came")
}

pub fn number(client: &mut Client, id: &JobId, field: &str) -> Option<i64> {
    client.show(id).expect("SHOW")?.number(field)
}

#[test]
fn cancel_reaches_the_handler() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    client.add_job_with("q", "x", &AddOptions::new().retry(SECOND * 60))?;
    let reason = reason_after(worker(&server), |job, _| _ = client.cancel(&[job.id]));
    assert_eq!(reason, Aborted::Cancelled);
    Ok(())
}

#[test]
fn the_end_of_the_grace_period_reaches_the_handler() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    client.add_job("q", "x")?;
    let reason = reason_after(worker(&server).grace(Duration::from_millis(10)), |_, stop| stop.stop());
    assert_eq!((reason, client.queue_len("q")?), (Aborted::Shutdown, 1));
    Ok(())
}

#[test]
fn a_handler_that_returns_at_a_shutdown_gives_its_job_back() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    let (id, worker) = (client.add_job("q", "x")?, worker(&server).grace(Duration::ZERO));
    let stop = worker.stop_handle();
    worker.run_with(|_, context| {
        stop.stop();
        assert_eq!(context.check(), Err(Aborted::Shutdown));
        Ok::<(), Error>(())
    })?;
    assert_eq!((client.queue_len("q")?, client.show(&id)?.and_then(|job| job.number("nacks"))), (1, Some(0)));
    Ok(())
}

#[test]
fn a_worker_that_lost_the_lease_does_not_give_back_the_job_of_another() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    client.set_policy("q", &Policy::new().set("working-limit", "1ms"))?;
    let id = client.add_job_with("q", "x", &AddOptions::new().retry(SECOND))?;
    let reason = reason_after(worker(&server), |_, _| {
        let take_over = ["GETJOB", "LEASE", "1h", "FROM", "q"];
        client.command(&take_over).expect("the job is delivered again");
        client.set_policy("q", &Policy::new().set("pause", "out")).expect("QCONF");
    });
    assert_eq!((reason, number(&mut client, &id, "nacks")), (Aborted::LeaseLost, Some(0)));
    Ok(())
}

#[test]
fn the_time_limit_gives_back_a_hanging_job_and_those_behind_it() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    let ids = client.add_many("q", &["hangs", "waits"], &AddOptions::new())?;
    let worker = worker(&server).count(2).time_limit(Duration::from_millis(10));
    let reason = reason_after(worker, |_, _| {
        wait_until("both are given back", || client.queue_len("q").expect("QLEN") == 2);
    });
    assert_eq!(reason, Aborted::TimeLimit);
    assert_eq!(ids.iter().map(|id| number(&mut client, id, "nacks")).collect::<Vec<_>>(), [Some(1), Some(0)]);
    let last_error = client.show(&ids[0])?.and_then(|shown| shown.text("last-error"));
    assert_eq!(last_error, Some(Aborted::TimeLimit.to_string()));
    Ok(())
}

#[test]
fn renewals_follow_the_job_to_a_replica() -> Result<(), Error> {
    let (one, two) = pair();
    client(&one).add_job_with("q", "x", &AddOptions::new().replicate(2).retry(SECOND * 60))?;
    let worker = worker(&one);
    let (stop, mut one, mut replica) = (worker.stop_handle(), Some(one), client(&two));
    let report = worker.run_with(|_, context| {
        drop(one.take());
        wait_until("the replica gets WORKING", || {
            let stats = replica.command(&["INFO", "commandstats"]).expect("INFO");
            String::from_utf8_lossy(stats.bytes().expect("text")).contains("cmdstat_working")
        });
        stop.stop();
        context.check()
    })?;
    assert_eq!(report.done, 1);
    Ok(())
}

/// A proxy that redirects plain WORKING from one job to another. Returns its address, and what clients send.
fn redirect_working(server: &Server, from: JobId, to: JobId) -> (String, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let (address, port) = (listener.local_addr().expect("bound").to_string(), server.port);
    let (sent, requests) = mpsc::channel();
    let plain = |id| format!("*2\r\n$7\r\nWORKING\r\n$40\r\n{id}");
    std::thread::spawn(move || -> std::io::Result<()> {
        loop {
            let (mut socket, mut upstream) = (listener.accept()?.0, TcpStream::connect(("127.0.0.1", port))?);
            let (mut back, mut replies, sent) = (socket.try_clone()?, upstream.try_clone()?, sent.clone());
            std::thread::spawn(move || std::io::copy(&mut replies, &mut back));
            std::thread::spawn(move || {
                let mut buffer = [0; 4096];
                while let Ok(length @ 1..) = socket.read(&mut buffer) {
                    let request =
                        String::from_utf8_lossy(&buffer[..length]).replace(&plain(from), &plain(to));
                    let _ = (upstream.write_all(request.as_bytes()), sent.send(request));
                }
            });
        }
    });
    (address, requests)
}

#[test]
fn after_toolate_renewals_name_the_length_of_the_lease() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    client.set_policy("old", &Policy::new().set("working-limit", "1ms"))?;
    let id = client.add_job_with("q", "x", &AddOptions::new().retry(SECOND * 3))?;
    let (proxy, requests) = redirect_working(&server, id, client.add_job("old", "x")?);
    let worker = Worker::new(Config::new(&proxy)?, ["q"]);
    let stop = worker.stop_handle();
    let report = worker.run(|_| {
        stop.stop();
        let requests = std::iter::from_fn(|| requests.recv_timeout(PATIENCE).ok()).take(20);
        requests
            .filter(|request| request.ends_with("FOR\r\n$1\r\n3\r\n"))
            .nth(1)
            .map(drop)
            .ok_or("no renewal")
    })?;
    assert!(report.done == 1 && report.renewed >= 1, "{report:?}");
    Ok(())
}

#[test]
fn a_job_that_starts_after_half_of_its_ttl_keeps_its_lease() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    let id = client.add_job_with("q", "x", &AddOptions::new().ttl(SECOND * 16).retry(SECOND * 600))?;
    wait_until("half of the TTL is over", || number(&mut client, &id, "ttl") < Some(8));
    let worker = worker(&server);
    let stop = worker.stop_handle();
    let report = worker.run_with(|_, context| {
        stop.stop();
        assert_eq!(client.working(&id).expect_err("half of the TTL is over").code(), Some("TOOLATE"));
        let mut left = None;
        wait_until("the lease is extended", || {
            context.progress("late");
            let before = std::mem::replace(&mut left, number(&mut client, &id, "next-requeue-within"));
            before.is_some() && left > before
        });
        context.check()
    })?;
    assert_eq!((report.done, report.failed), (1, 0));
    Ok(())
}

#[test]
fn a_job_has_its_own_attempts_and_backoff() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    let options = AddOptions::new().max_deliveries(3).backoff(SECOND / 100, SECOND / 50);
    let id = client.add_job_with("q", "x", &options)?;
    assert_eq!(client.show(&id)?.and_then(|shown| shown.text("backoff")).as_deref(), Some("10ms..20ms"));
    let running = Running::start(worker(&server), |_, _| Err("always".into()));
    wait_until("the job is dead", || client.queue_len("q.dead").expect("QLEN") == 1);
    assert_eq!(running.stop().failed, 3);
    Ok(())
}

#[test]
fn the_latest_progress_of_a_handler_is_shown() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    let id = client.add_job("q", "x")?;
    // Only a report can cause the first renewal.
    let worker = worker(&server).first_renewal(SECOND * 3600);
    let stop = worker.stop_handle();
    let report = worker.run_with(|_, context| {
        stop.stop();
        let shown = |client: &mut Client| client.show(&id).expect("SHOW")?.text("progress");
        (0..=10_000).for_each(|step| context.progress(&format!("{step} rows")));
        wait_until("the last report is shown", || shown(&mut client).as_deref() == Some("10000 rows"));
        context.progress(&"€".repeat(400));
        wait_until("a long report is cut", || shown(&mut client) == Some("€".repeat(341)));
        context.check()
    })?;
    assert!(report.done == 1 && report.renewed < 1000, "{report:?}");
    Ok(())
}

#[test]
fn an_oversized_result_does_not_make_the_job_run_again() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    let (fits, heard) = mpsc::channel();
    let running = Running::start(worker(&server), move |job, context| {
        let length = std::str::from_utf8(&job.body)?.parse()?;
        Ok(fits.send(context.set_result(vec![0; length]))?)
    });
    assert_eq!(client.call("q", "65536", PATIENCE)?, Some(vec![0; 65_536]));
    assert_eq!(client.call("q", "70000", PATIENCE)?, None);
    assert_eq!((running.stop().done, heard.iter().collect()), (2, vec![true, false]));
    Ok(())
}

#[test]
fn a_panic_fails_only_its_job() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    client.set_policy("q", &Policy::new().max_deliveries(1))?;
    client.add_job("q", "poison")?;
    let running = Running::start(worker(&server), |job, _| match &job.body[..] {
        b"poison" => panic!("bad input"),
        _ => Ok(()),
    });
    client.call("q", "fine", PATIENCE)?;
    let report = running.stop();
    assert_eq!((report.done, report.failed), (1, 1));
    let error = client.dead_letters("q", 1)?[0].last_error.clone().expect("it has failed");
    assert!(error.starts_with(concat!("the handler panicked: bad input\n    at ", file!(), ":")), "{error}");
    Ok(())
}

#[test]
fn failing_queues_do_not_starve_another() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    client.set_policy("bad*", &Policy::new().backoff(Duration::ZERO, Duration::ZERO))?;
    for (queue, count) in [("bad0", 100), ("bad1", 100), ("good", 20)] {
        client.add_many(queue, &vec!["x"; count], &AddOptions::new())?;
    }
    let worker = Worker::new(config(&[&server]), ["bad0", "bad1", "good"]);
    let (ran, runs) = mpsc::channel();
    let running = Running::start(worker, move |job, _| match &job.queue[..] {
        b"good" => Ok(ran.send(())?),
        _ => Err("always".into()),
    });
    // An empty queue is not enough: a worker that stops gives back a job that it has fetched and not started.
    (0..20).for_each(|_| runs.recv_timeout(PATIENCE).expect("a good job runs"));
    assert_eq!(running.stop().done, 20);
    assert!(!client.get_jobs(&["bad0"], GetOptions::new())?.is_empty());
    Ok(())
}

#[test]
fn a_queue_named_pattern_is_served_beside_one_other() -> Result<(), Error> {
    let server = Server::start(&[]);
    for (named, served) in
        [(["pattern", "other"], ["pattern", "other"]), (["PATTERN", "n.*"], ["n.a", "n.b"])]
    {
        for queue in served {
            client(&server).add_many(queue, &["x"], &AddOptions::new())?;
        }
        let (ran, runs) = mpsc::channel();
        let worker = Worker::new(config(&[&server]), named);
        let running = Running::start(worker, move |job, _| Ok(ran.send(job.queue.clone())?));
        for queue in served {
            assert_eq!(runs.recv_timeout(PATIENCE).expect("a job runs"), queue.as_bytes());
        }
        running.stop();
    }
    Ok(())
}
