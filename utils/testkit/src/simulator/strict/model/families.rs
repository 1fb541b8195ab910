//! Groups jobs into families, with their producers' requests and replies. A family is one added job with its
//! descendants.
//!
//! Descendants, such as dead letters and moved jobs, keep the body, and the generator never reuses a body, so the
//! body identifies the family. `of` creates the families from the requests, and `join` then adds each job that was
//! seen at a node. A *tick* is one due time of a CRON schedule. Quotations are from the manual in `docs/`.

use super::super::super::clock::WALL_AT_START;
use super::super::history::{Call, History, Job, duration, from_unix_ms, option};

/// The kind of request that added a family's first job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Single,
    /// The job's position in its ADDJOBS.
    Batch(usize),
    /// ACKJOB … THEN.
    Chain,
    Schedule,
}

#[derive(Clone, Debug)]
pub struct Family<'a> {
    pub source: Source,
    pub body: &'a str,
    /// The `due` attribute, for the job of a schedule.
    pub tick: Option<&'a str>,
    /// The request, and its repetitions after lost connections.
    pub calls: Vec<&'a Call>,
    pub queue: &'a str,
    pub options: &'a [String],
    pub attributes: Vec<(String, String)>,
    /// Between these times the job was admitted, if at all.
    pub sent: u64,
    pub finished: u64,
    /// The ID in the reply. With a deduplication key, the reply may name the job of another family that has the key.
    pub id: Option<&'a str>,
    /// The family's jobs, as indexes into `Model::jobs`.
    pub jobs: Vec<usize>,
}

impl<'a> Family<'a> {
    fn new(
        source: Source,
        call: &'a Call,
        queue: &'a str,
        body: &'a str,
        options: &'a [String],
    ) -> Family<'a> {
        // The generator gives a job at most one ATTR pair. Filters can also test the field of a JSON body, so the
        // model treats that field as one more attribute.
        let attribute =
            options.iter().position(|word| word == "ATTR").and_then(|at| options.get(at + 1..at + 3));
        let attributes = attribute
            .map(|pair| (pair[0].clone(), pair[1].clone()))
            .into_iter()
            .chain(super::filters::body_field(body))
            .collect();
        let (calls, jobs) = Default::default();
        let (sent, finished) = (call.sent, call.finished);
        let mut family = Family {
            source,
            body,
            tick: None,
            calls,
            queue,
            options,
            attributes,
            sent,
            finished,
            id: None,
            jobs,
        };
        family.hear(call);
        family
    }

    /// Records the request or a repetition of it. The latest reply determines `id`.
    fn hear(&mut self, call: &'a Call) {
        let place = if let Source::Batch(place) = self.source { place } else { 0 };
        self.calls.push(call);
        self.finished = call.finished;
        self.id = call.reply().and_then(|reply| reply.ids().get(place).copied());
    }

    /// Returns the last repetition of the request.
    pub fn call(&self) -> &'a Call {
        self.calls[self.calls.len() - 1]
    }

    /// Returns the value of an option, also of one that ONCE or RERUN implies.
    pub fn option(&self, keyword: &str) -> Option<&'a str> {
        let given = |keyword| option(self.options, keyword);
        given(keyword).or_else(|| match keyword {
            "DEDUP" => given("ONCE"),
            "WINDOW" => given("ONCE").map(|_| "2m"),
            "GROUP" => given("DEDUP").filter(|_| self.has("RERUN")),
            _ => None,
        })
    }

    pub fn has(&self, keyword: &str) -> bool {
        let is_given = |keyword| self.options.iter().any(|word| word == keyword);
        is_given(keyword)
            || match keyword {
                "DEDUP" | "WINDOW" => is_given("ONCE"),
                "GROUP" | "REPLACE" => is_given("RERUN"),
                _ => false,
            }
    }

    /// The earliest time at which the job may be due.
    pub fn due(&self) -> u64 {
        self.due_from(self.sent)
    }

    /// Returns when the job is due if it was admitted at `admitted`.
    pub fn due_from(&self, admitted: u64) -> u64 {
        let at = self.option("AT").and_then(|at| at.parse().ok()).map(from_unix_ms);
        at.map_or(admitted + self.option("DELAY").map_or(0, duration), |at| at.max(admitted))
    }
}

/// Creates a family, as yet without jobs, for each job or schedule that a request asked for.
pub fn of(history: &History) -> Vec<Family<'_>> {
    let mut families: Vec<Family<'_>> = Vec::new();
    for call in &history.calls {
        let words = &call.words[..];
        let find = |keyword: &str| words.iter().position(|word| word == keyword);
        match (call.name(), find("ADDJOB"), find("BODIES")) {
            // From `at` on, the words are `ADDJOB queue body timeout options…`.
            (name, Some(at), _) if words.len() >= at + 4 => {
                let (source, body) =
                    (if name == "ACKJOB" { Source::Chain } else { Source::Single }, &words[at + 2]);
                match families.iter_mut().find(|family| family.body == body) {
                    Some(family) => family.hear(call),
                    None => families.push(Family::new(source, call, &words[at + 1], body, &words[at + 4..])),
                }
            }
            ("ADDJOBS", _, Some(at)) if at >= 3 => {
                let family = |(place, body)| {
                    Family::new(Source::Batch(place), call, &words[1], String::as_str(body), &words[3..at])
                };
                families.extend(words[at + 1..].iter().enumerate().map(family));
            }
            // The generator gives such a batch one job, with a key of its own.
            ("ADDJOBS", ..) if let Some(at) = find("KEYED") => {
                families.push(Family::new(Source::Batch(0), call, &words[1], &words[at + 2], &words[3..at]));
            }
            // The generator declares one schedule at a time.
            ("CRON", ..) if call.word(1) == "DECLARE" => {
                let body = call.option("BODY").unwrap_or_default();
                families.push(Family::new(Source::Schedule, call, call.word(2), body, &words[5..]));
            }
            ("CRON", ..) if call.word(1) == "SET" => {
                let (queue, body) =
                    (call.option("QUEUE").unwrap_or_default(), call.option("BODY").unwrap_or_default());
                families.push(Family::new(Source::Schedule, call, queue, body, &words[3..]));
            }
            _ => {}
        }
    }
    families
}

/// Adds the job with this `index` to its family, and returns the family's index, or `None` if no request had its
/// body. Each tick of a schedule starts a separate family.
pub fn join<'a>(
    history: &History,
    families: &mut Vec<Family<'a>>,
    job: &'a Job,
    index: usize,
) -> Option<usize> {
    let mut at = families.iter().position(|family| family.body == job.body)?;
    if families[at].source == Source::Schedule {
        let tick = Some(job.attribute("due").unwrap_or_default());
        let known = families.iter().position(|family| family.body == job.body && family.tick == tick);
        at = known.unwrap_or_else(|| {
            // No request brackets a tick, so the job's own times do. `created` is by its node's clock, which may be
            // off by `SKEW`, and `born()` is when the simulator first saw the job at a node.
            let (sent, finished) = (job.created.min(job.born()).saturating_sub(super::SKEW), job.born());
            families.push(Family { tick, sent, finished, ..families[at].clone() });
            families.len() - 1
        });
        // Each side of a network partition can add a job for the same tick, and the job that is seen second may have
        // been created first.
        families[at].sent = families[at].sent.min(job.created.saturating_sub(super::SKEW));
        // The schedule's own job may never have been seen. If its queue is a *topic*, which copies its jobs to
        // *bound* queues, the job can end at once, and the topic may *retain* it for a later REPLAY. A descendant can
        // thus be much younger than the family, and `sent` moves back to the tick's due time. For a job without
        // `due`, the schedule's first CRON RUN stands in for that time.
        let name = families[at].call().word(2);
        let is_run = |call: &&Call| (call.name(), call.word(1), call.word(2)) == ("CRON", "RUN", name);
        let first_run = || history.calls.iter().find(is_run).map(|call| call.sent);
        // A job in another queue than the schedule's is a descendant. One in the same queue may be a descendant after
        // a REPLAY, which adds its jobs to the topic itself once that has no bound queues.
        let is_replay =
            |call: &Call| call.name() == "REPLAY" && call.word(1) == job.queue && call.sent <= job.born();
        if let Some(due) = job.attribute("due").map_or_else(first_run, time_of)
            && (job.queue != families[at].queue || history.calls.iter().any(is_replay))
        {
            families[at].sent = families[at].sent.min(due);
        }
    }
    families[at].jobs.push(index);
    Some(at)
}

/// Converts a date such as `2027-01-15T08:00:04Z` to simulated time. Only the time of day is read, because a run never
/// crosses midnight.
pub(super) fn time_of(date: &str) -> Option<u64> {
    let mut parts = date.get(11..19)?.split(':');
    let seconds = parts.try_fold(0, |seconds, part| Some(seconds * 60 + part.parse::<u64>().ok()?))?;
    (seconds * super::super::SECOND).checked_sub(WALL_AT_START % (86_400 * super::super::SECOND))
}
