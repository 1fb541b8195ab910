//! The `blocked` workload: measures the server's memory and idle CPU time for clients that are blocked on empty
//! queues.

use std::io::Write as _;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use super::connection::greet;
use super::fault::Fault;
use super::process::TICK_MICROS;
use super::report::Findings;
use super::statistics::{Cost, latencies};
use super::target::Target;

/// The time within which all clients must be blocked.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(20);
/// How often the server is asked how many clients are blocked.
const POLL_PERIOD: Duration = Duration::from_millis(20);

/// Blocks `clients` clients for the duration of the run.
pub(super) fn run(target: &mut Target, clients: u32) -> Result<Findings, Fault> {
    // Other clients may be blocked on the server already.
    let wanted = target.admin.waiting_clients(&target.adapter)? + u64::from(clients);
    let resident_before = target.resident();
    let mut streams = Vec::new();
    for number in 0..clients {
        let mut stream = target.addresses[0].connect()?;
        let inbox = format!("_INBOX.{}.{number}", std::process::id()).into_bytes();
        greet(&mut stream, &target.adapter.greeting(&inbox))?;
        let mut bytes = Vec::new();
        target.adapter.write_wait(&mut bytes, &inbox, number % target.adapter.queues.len() as u32);
        stream.write_all(&bytes)?;
        streams.push(stream);
    }
    wait_until_blocked(target, wanted)?;
    let resident_after = target.resident();
    let before = target.ticks();
    let started = Instant::now();
    thread::sleep(target.duration);
    let ticks = target.ticks().zip(before).map(|(after, before)| after - before);
    let cost = Cost { operations: 0, jobs: 0, elapsed: started.elapsed(), ticks };
    drop(streams);
    target.remove_queues()?;
    let mut findings = Findings::new(cost, &latencies(), 0, resident_before, resident_after);
    let bytes = findings.resident_growth(resident_after).map(|growth| growth / f64::from(clients));
    findings.text = format!(
        "  {clients} clients block on {} queues: {} ticks in {:.1} s, {} bytes resident per client\n",
        target.adapter.queues.len(),
        ticks.map_or("unknown".to_string(), |ticks| ticks.to_string()),
        cost.elapsed.as_secs_f64(),
        bytes.map_or("unknown".to_string(), |bytes| format!("{bytes:.0}")),
    );
    // The CPU usage in percent. A tick is the kernel's unit of CPU time, and 1e4 µs are 1 % of a second.
    let busy = ticks.map(|ticks| ticks as f64 * TICK_MICROS as f64 / 1e4 / cost.elapsed.as_secs_f64());
    findings.note("cpu_percent", json!(busy));
    findings.note("clients", json!(clients));
    findings.note("rss_per_client", json!(bytes));
    Ok(findings)
}

fn wait_until_blocked(target: &mut Target, wanted: u64) -> Result<(), Fault> {
    let until = Instant::now() + BLOCK_TIMEOUT;
    loop {
        let blocked = target.admin.waiting_clients(&target.adapter)?;
        if blocked >= wanted {
            return Ok(());
        }
        if Instant::now() > until {
            return Err(Fault::NotBlocked { blocked, wanted });
        }
        thread::sleep(POLL_PERIOD);
    }
}
