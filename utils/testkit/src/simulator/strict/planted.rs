//! Tests the model: injects one defect at a time into the history of a clean run, and counts how often the model
//! detects it.
//!
//! The injection points are chosen independently of the model, so the manual allows some of the injected defects.
//!
//! The *model* is the checker in `model/`. A history contains the calls of clients and, for each job, *samples* that
//! say which nodes stored (`held`) and queued it from some time on. A defect is injected by editing those; nothing
//! is run again.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::super::rng::Rng;
use super::history::{Call, History, Job, Reply, Sample};
use super::model;
use super::{MS, SECOND};

/// How long the injected worker waits without getting a job.
const IDLE_TIME: u64 = 5 * SECOND;
/// How late the job returns in a `LateReturn`.
const LATENESS: u64 = 60 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Defect {
    /// A waiting job vanishes from all nodes.
    Loss,
    /// Another worker gets a job during its lease.
    SecondDelivery,
    /// A job is delivered an hour after its ACKJOB.
    DeliveryAfterAck,
    /// A waiting job has one replica for three seconds.
    OneReplica,
    /// After the last fault has healed, a worker waits beside a job that no pause, limit or group holds back.
    IdleWorker,
    /// A job returns a minute late after a lease or a NACK.
    LateReturn,
}

impl Defect {
    pub const ALL: [Defect; 6] = [
        Defect::Loss,
        Defect::SecondDelivery,
        Defect::DeliveryAfterAck,
        Defect::OneReplica,
        Defect::IdleWorker,
        Defect::LateReturn,
    ];

    /// Returns a time at which the defect can be injected into this job's history, if there is one.
    fn place(self, history: &History, job: &Job) -> Option<u64> {
        let waits_at = |at: u64, span: u64| {
            at + span < history.end && job.between(at, at + span).all(|sample| sample.queued != 0)
        };
        let delivered = history.calls.iter().find_map(|call| delivery_time(call, job));
        let first_wait =
            |span| job.samples.iter().map(|sample| sample.at + SECOND).find(|at| waits_at(*at, span));
        match self {
            Defect::Loss => first_wait(SECOND),
            Defect::OneReplica => first_wait(3 * SECOND).filter(|at| job.at(*at).held.count_ones() > 1),
            Defect::SecondDelivery => delivered.map(|at| at + 100 * MS).filter(|at| {
                job.gone() > *at
                    && calls_about(history, job).all(|call| call.sent > *at)
                    && job.at(*at).queued == 0
            }),
            Defect::DeliveryAfterAck => calls_about(history, job)
                .find(|call| {
                    call.name() == "ACKJOB" && call.succeeded() && job.expires > call.finished + 3601 * SECOND
                })
                .map(|call| call.finished + 3600 * SECOND),
            Defect::IdleWorker => {
                let healed =
                    history.timeline.entries.iter().map(|entry| entry.recovered()).max()?.saturating_add(1);
                Some(healed).filter(|at| {
                    *at < history.end && waits_at(*at, IDLE_TIME) && !may_be_held_back(history, job)
                })
            }
            Defect::LateReturn => {
                let delivered = delivered?;
                let queued = job.samples.iter().filter(|sample| sample.queued != 0).map(|sample| sample.at);
                let deliveries = history.calls.iter().filter_map(|call| delivery_time(call, job));
                let returned = queued.chain(deliveries).filter(|at| *at > delivered).min()?;
                // A fault can also make a job return during its lease, which a delay would not make late.
                let is_given_back = calls_about(history, job).any(|call| {
                    call.name() == "NACK" && call.succeeded() && (delivered..=returned).contains(&call.sent)
                });
                let is_due = is_given_back || returned + MS >= delivered + job.retry;
                Some(returned).filter(|at| is_due && job.expires > at + 2 * LATENESS)
            }
        }
    }

    /// Injects the defect into the job with this index at the time `at`. Requests that it adds go to `node`.
    fn plant(self, history: &mut History, index: usize, at: u64, node: usize) {
        let job = history.jobs[index].clone();
        let held = job.at(at - 1).held;
        match self {
            Defect::Loss => {
                erase_from(history, index, at);
                history.jobs[index].samples.push(Sample { at, held: 0, queued: 0 });
            }
            Defect::SecondDelivery | Defect::DeliveryAfterAck => {
                add_fetch(history, &job, node, at, delivery_of(&job), at)
            }
            Defect::OneReplica => {
                let (end, samples) = (at + 3 * SECOND, &mut history.jobs[index].samples);
                let owner = 1 << job.at(at).queued.trailing_zeros();
                samples.retain(|sample| !(at..=end).contains(&sample.at));
                samples
                    .extend([Sample { at, held: owner, queued: owner }, Sample { at: end, ..job.at(end) }]);
                samples.sort_by_key(|sample| sample.at);
            }
            Defect::IdleWorker => add_fetch(history, &job, node, at, Reply::Nil, at + IDLE_TIME),
            Defect::LateReturn => {
                let (returned, acknowledged) = (at + LATENESS, at + LATENESS + MS);
                erase_from(history, index, at);
                history.jobs[index].samples.extend([
                    Sample { at: returned, held, queued: 1 << held.trailing_zeros().min(15) },
                    Sample { at: acknowledged, held: 0, queued: 0 },
                ]);
                add_fetch(history, &job, node, returned, delivery_of(&job), returned);
                add_call(history, node, &["ACKJOB", &job.id], acknowledged, Reply::Int(1), acknowledged);
            }
        }
    }
}

fn delivery_time(call: &Call, job: &Job) -> Option<u64> {
    let (at, reply) = call.result.as_ref().filter(|_| call.name() == "GETJOB")?;
    reply.items().iter().any(|row| row.text_at(1) == Some(&job.id)).then_some(*at)
}

fn delivery_of(job: &Job) -> Reply {
    Reply::List(vec![Reply::List(
        [&job.queue, &job.id, &job.body].map(|text| Reply::Text(text.clone())).into(),
    )])
}

fn calls_about<'a>(history: &'a History, job: &'a Job) -> impl Iterator<Item = &'a Call> {
    history.calls.iter().filter(|call| call.words.contains(&job.id))
}

/// Whether the job has a group, or any command has paused or limited its queue.
fn may_be_held_back(history: &History, job: &Job) -> bool {
    let holds_back = |call: &Call| match call.name() {
        "PAUSE" => model::matches(call.word(1), &job.queue),
        "QCONF" => {
            model::matches(call.word(2), &job.queue)
                && ["pause", "rate", "in-flight"].iter().any(|field| call.has(field))
        }
        _ => false,
    };
    job.group.is_some() || history.calls.iter().any(holds_back)
}

/// Removes all that happened to a job from this time on. Calls refer to each other by number, so they are blanked, not removed.
fn erase_from(history: &mut History, index: usize, at: u64) {
    let job = &mut history.jobs[index];
    job.samples.retain(|sample| sample.at < at);
    for call in &mut history.calls {
        if call.sent > at && call.words.contains(&job.id) {
            call.words = vec!["PING".to_owned()];
        } else if delivery_time(call, job).is_some_and(|delivered| delivered >= at)
            && let Some((_, Reply::List(rows))) = &mut call.result
        {
            rows.retain(|row| row.text_at(1) != Some(&job.id));
        }
    }
}

fn add_fetch(history: &mut History, job: &Job, node: usize, sent: u64, reply: Reply, finished: u64) {
    add_call(history, node, &["GETJOB", "FROM", &job.queue], sent, reply, finished);
}

fn add_call(history: &mut History, node: usize, words: &[&str], sent: u64, reply: Reply, finished: u64) {
    let words = words.iter().map(|word| (*word).to_owned()).collect();
    history.calls.push(Call {
        node,
        words,
        sent,
        result: Some((finished, reply)),
        finished,
        answered: true,
        after: None,
    });
    history.end = history.end.max(finished + SECOND);
}

/// How often one defect was injected, and how often the model detected it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Score {
    pub planted: u32,
    pub caught: u32,
}

#[derive(Debug, Default)]
pub struct Scores(pub BTreeMap<Defect, Score>);

impl Scores {
    /// Injects each defect into up to `jobs` random jobs of a clean history, one at a time, and scores the model.
    pub fn add(&mut self, clean: &History, seed: u64, defects: &[Defect], jobs: usize) {
        let mut rng = Rng::new(seed);
        for defect in defects {
            let place = |(index, job)| Some((index, defect.place(clean, job)?));
            let mut places: Vec<(usize, u64)> = clean.jobs.iter().enumerate().filter_map(place).collect();
            for _ in 0..jobs.min(places.len()) {
                let (index, at) = places.swap_remove(rng.below(places.len() as u64) as usize);
                let mut history = clean.clone();
                defect.plant(
                    &mut history,
                    index,
                    at,
                    rng.pick(&clean.calls.iter().map(|call| call.node).collect::<Vec<_>>()),
                );
                let body = Some(&clean.jobs[index].body);
                let is_caught = model::check(&history).0.iter().any(|found| {
                    found.body.as_ref() == body
                        && (*defect != Defect::LateReturn || found.kind == "job-returns-late")
                });
                let score = self.0.entry(*defect).or_default();
                score.planted += 1;
                score.caught += u32::from(is_caught);
            }
        }
    }

    pub fn summary(&self) -> String {
        let mut text = String::new();
        for (defect, Score { planted, caught }) in &self.0 {
            let _ =
                writeln!(text, "{:>4}%  {defect:?}: {caught} of {planted} caught", caught * 100 / planted);
        }
        text
    }
}
