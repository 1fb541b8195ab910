//! Checks that a shared limit is divided fairly in a healthy cluster. Times are simulated microseconds.
//!
//! The bounds are absolute, so they also hold a single node to account. Every queue has a backlog, and:
//!
//! - **Wait.** It is served within three gaps between its workers' fetches, plus the turns of the queues before it.
//! - **Share.** If the workers can keep up, each customer gets its weighted part of the cost, and so does each of its tasks.
//! - **Use.** The limit is reached, and not exceeded.

mod run;
mod workload;

use super::plan::{MS, SECOND};
use run::Call;
use workload::{Limit, Queue, START, Workload};

/// By how much a share may differ from the weighted one.
const SHARE_TOLERANCE: f64 = 0.2;
/// How much of a rate must be used.
const MIN_USE: f64 = 0.85;
/// The gaps between fetches, the round trips and the further time for which a queue may wait beside the turns of others.
const GAPS: u64 = 3;
const ROUND_TRIPS: u64 = 6;
const SLACK: u64 = 100 * MS;
/// How long the workers run before the shares count. They first have to learn of all queues.
const WARM_UP: u64 = 2 * SECOND;

/// Runs a seed, and returns how many calls there were, or the description of a broken rule. With `trace_from`, prints the requests and
/// messages from that time on.
pub fn check(seed: u64, trace_from: Option<u64>) -> Result<usize, String> {
    let workload = Workload::draw(seed);
    let calls = run::run(&workload, trace_from);
    let settled = &calls[calls.partition_point(|call| call.at < START + WARM_UP)..];
    let mut queues = workload.queues.iter().enumerate();
    let verdict = queues.try_for_each(|(index, queue)| {
        check_wait(&workload, settled, index, queue)?;
        check_share(&workload, settled, index, queue)
    });
    let counts = (0..workload.queues.len()).map(|index| calls.iter().filter(|it| it.queue == index).count());
    let verdict = verdict.and_then(|()| check_use(&workload, settled));
    verdict.map(|()| calls.len()).map_err(|why| {
        format!("seed {seed}: {why}\n{workload:?}\ncalls by queue: {:?}", Vec::from_iter(counts))
    })
}

fn cost_of(workload: &Workload, calls: &[Call]) -> f64 {
    calls.iter().map(|call| workload.queues[call.queue].cost as f64).sum()
}

/// Checks what the other queues receive between two calls of one queue.
fn check_wait(workload: &Workload, calls: &[Call], index: usize, queue: &Queue) -> Result<(), String> {
    let task = &workload.tasks[queue.task];
    // The queues of a task share its workers' fetches.
    let of_task = workload.queues.iter().filter(|other| other.task == queue.task).count() as u64;
    let fetches = GAPS * workload.gap(task) * of_task + ROUND_TRIPS * 2 * workload.latency + SLACK;
    // A queue's turn comes when all have received as much for their weights. Each may be one call behind, and end one ahead.
    let one_call_each: f64 = workload.queues.iter().map(|queue| queue.cost as f64).sum();
    let costliest = workload.queues.iter().filter(|other| other.customer == queue.customer).map(|it| it.cost);
    let turns = 2.0 * (costliest.max().unwrap_or(0) as f64 / workload.share(queue) + one_call_each);
    let own = calls.iter().filter(|call| call.queue == index).map(|call| call.at);
    let mut since = START + WARM_UP;
    for at in own.chain([workload.end()]) {
        let first = calls.partition_point(|call| call.at <= since);
        let last = calls.partition_point(|call| call.at + fetches < at).max(first);
        let others = cost_of(workload, &calls[first..last]);
        if others > turns {
            let (name, since, at) = (&queue.name, since / MS, at / MS);
            return Err(format!(
                "{name} waits from {since} to {at} ms, while others get {others} of {turns}"
            ));
        }
        since = at;
    }
    Ok(())
}

fn check_share(workload: &Workload, calls: &[Call], index: usize, queue: &Queue) -> Result<(), String> {
    let received = (queue.cost * calls.iter().filter(|call| call.queue == index).count() as u64) as f64;
    let due = workload.share(queue) * cost_of(workload, calls);
    // The run may begin and end anywhere in a round of turns.
    let costliest = workload.queues.iter().map(|queue| queue.cost).max().unwrap_or(0) as f64;
    if workload.workers_keep_up() && (received - due).abs() > SHARE_TOLERANCE * due + 2.0 * costliest {
        return Err(format!("{} has received {received} instead of {due:.0}", queue.name));
    }
    Ok(())
}

fn check_use(workload: &Workload, calls: &[Call]) -> Result<(), String> {
    let rate = match workload.limit {
        Limit::Rate(rate) | Limit::CostRate(rate) => rate as f64,
        Limit::InFlight(limit) => {
            let running = |(at, call): (usize, &Call)| {
                calls[..=at].iter().rev().take_while(|other| other.at + workload.call_time > call.at).count()
            };
            return match calls.iter().enumerate().map(running).max() {
                Some(most) if most as u64 <= limit => Ok(()),
                most => Err(format!("{most:?} calls have run at once")),
            };
        }
    };
    let allowed = rate * (workload.end() - START - WARM_UP) as f64 / SECOND as f64;
    let costliest = workload.queues.iter().map(|queue| queue.cost).max().unwrap_or(0) as f64;
    // The default burst, one call, and one more for a queue that was passed over.
    let margin = rate / 10.0 + 2.0 * costliest + 1.0;
    match cost_of(workload, calls) {
        used if (MIN_USE * allowed..=allowed + margin).contains(&used) => Ok(()),
        used => Err(format!("{used} of {allowed} are used")),
    }
}
