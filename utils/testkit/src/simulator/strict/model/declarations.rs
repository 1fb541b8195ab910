//! Works out which limit, backoff, lease and `keep` a job may have, given DECLARE and TASKFORMAT, and checks CRON DECLARE and
//! RERUN.
//!
//! "The first of these that sets an option wins": the job, the declaration, the policy, and the defaults. `policy.rs` records a
//! declaration as changes of the fields `declared` and `declared OPTION`. Quotations are from the manual in `docs/`.

use super::super::SECOND;
use super::super::history::{Call, History, duration};
use super::families::{Source, time_of};
use super::policy::Values;
use super::{Model, SKEW, Tracked};

const OPTIONS: [&str; 4] = ["MAXDELIVERIES", "BACKOFF", "RETRY", "KEEP"];
const TAKEOVER_TIME: u64 = 30 * SECOND;

/// What a DECLARE does to the declaration in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Replaces,
    MayReplace,
    Nothing,
}

/// "The version that the cluster has first seen later" wins, until it has been silent for 30 seconds.
pub(super) fn effect_of(history: &History, call: &Call) -> Effect {
    let is_of_task = |other: &&Call| other.name() == "DECLARE" && other.word(1) == call.word(1);
    let all = Vec::from_iter(history.calls.iter().filter(is_of_task).filter(|other| other.may_have_run()));
    let is_repeated = |call: &Call| {
        let is_same =
            |other: &Call| fields_of(other) == fields_of(call) && other.words.len() == call.words.len();
        all.iter().any(|other| !std::ptr::eq(*other, call) && other.sent <= call.sent && is_same(other))
    };
    if !is_repeated(call) {
        return Effect::Replaces;
    }
    let first_challenge = all.iter().find(|other| is_repeated(other)).map_or(call.sent, |other| other.sent);
    let may_be_forgotten =
        |other: &Call| other.name() == "QCONF" && other.has("idle-delete") && other.sent <= call.finished;
    let has_known_order = history.timeline.is_quiet(0, call.sent)
        && all.windows(2).all(|pair| history.timeline.settled(pair[0].sent) < pair[1].sent)
        && all.iter().all(|other| !other.has("COST") && !other.has("FAIR"))
        && !history.calls.iter().any(may_be_forgotten);
    if has_known_order && call.sent + SKEW < first_challenge + TAKEOVER_TIME {
        Effect::Nothing
    } else {
        Effect::MayReplace
    }
}

/// Returns the fields that a DECLARE sets or removes.
pub(super) fn fields_of(call: &Call) -> Vec<(String, Option<&str>)> {
    // The generator gives only BACKOFF a default.
    let default = call.option("BACKOFF").filter(|_| call.has("DEFAULT"));
    let stated = |option| call.option(option).filter(|_| option != "BACKOFF" || default.is_none());
    let fields = OPTIONS.into_iter().map(|option| (format!("declared {option}"), stated(option)));
    fields.chain([("declared".to_owned(), Some("yes")), ("declared DEFAULT".to_owned(), default)]).collect()
}

impl<'a> Values<'a> {
    /// Lets `others` apply where no value is set.
    pub(super) fn or(mut self, others: Values<'a>) -> Values<'a> {
        if self.0.contains(&None) {
            self.0.retain(Option::is_some);
            self.0.extend(others.0);
        }
        self
    }
}

impl<'a> Model<'a> {
    fn declared(&self, job: &Tracked<'a>, option: &str, from: u64, to: u64) -> Values<'a> {
        self.policies.own(&job.queue, &format!("declared {option}"), from, to)
    }

    /// Returns the values that a job without this option gets from the declaration or the policy.
    fn for_queue(&self, job: &Tracked<'a>, (option, field): (&str, &str), from: u64, to: u64) -> Values<'a> {
        self.declared(job, option, from, to).or(self.policies.values(&job.queue, field, from, to))
    }

    /// Returns a value that the producer has given to the job. For jobs that were derived later, the model allows its absence.
    fn of_producer(&self, job: &Tracked<'a>, value: Option<&'a str>) -> Values<'a> {
        Values([value].into_iter().chain((!job.is_first_hand()).then_some(None)).collect())
    }

    /// Returns `default` if the job is a task's, because of its marker or of a declaration.
    fn of_tasks(&self, job: &Tracked<'a>, default: &'a str, from: u64, to: u64) -> Values<'a> {
        let declared = self.policies.own(&job.queue, "declared", from, to).0;
        self.of_producer(job, self.family(job).has("TASKFORMAT").then_some(default))
            .or(Values(declared.into_iter().map(|value| value.map(|_| default)).collect()))
    }

    /// The possible limits of a job without MAXDELIVERIES.
    pub(super) fn delivery_limits(&self, job: &Tracked<'a>, from: u64, to: u64) -> Values<'a> {
        self.for_queue(job, ("MAXDELIVERIES", "max-deliveries"), from, to)
            .or(self.of_tasks(job, "14", from, to))
    }

    /// Returns the backoff ranges that may apply, each as its first and longest delay. `None` is the server's default.
    pub(super) fn backoffs(&self, job: &Tracked<'a>, from: u64, to: u64) -> Vec<Option<(u64, u64)>> {
        let (own, is_default) = (self.family(job).option("BACKOFF"), self.family(job).has("DEFAULT"));
        let values = self
            .of_producer(job, own.filter(|_| !is_default))
            .or(self.for_queue(job, ("BACKOFF", "backoff"), from, to))
            .or(self.declared(job, "DEFAULT", from, to))
            .or(self.of_producer(job, own.filter(|_| is_default)))
            .or(self.of_tasks(job, "1s..1h", from, to));
        let range =
            |text: &str| text.split_once("..").map(|(first, longest)| (duration(first), duration(longest)));
        values.0.into_iter().map(|value| value.and_then(range)).collect()
    }

    /// The possible values of `keep` of a job without KEEP, which are decided at its admission.
    pub(super) fn keeps(&self, job: &Tracked<'a>) -> Values<'a> {
        self.for_queue(job, ("KEEP", "keep"), job.admitted(), job.born())
            .or(self.of_producer(job, self.family(job).has("TASKFORMAT").then_some("1h")))
    }

    /// Returns the shortest and the longest lease that a GETJOB or a WORKING may have begun.
    pub(super) fn lease_by(&self, job: &Tracked<'a>, call: &Call) -> (u64, u64) {
        if let Some(lease) = call.option("LEASE").or(call.option("FOR")).map(duration) {
            return (lease, lease);
        }
        let (family, until) = (self.family(job), call.finished.min(self.history.end));
        let may_be_default =
            |retry: &str| self.policies.values(&job.queue, "retry", call.sent, until).may_be(&[retry]);
        let is_own = job.is_root() && family.option("RETRY").is_some_and(|retry| !may_be_default(retry));
        if is_own || job.retry == 0 {
            return (job.retry, job.retry);
        }
        let is_default =
            job.is_root() && !family.has("RETRY") && (family.has("TASKFORMAT") || job.retry == 300 * SECOND);
        let declared = self.declared(job, "RETRY", call.sent, until).0;
        let leases = declared
            .iter()
            .map(|lease| lease.map_or(job.retry, duration))
            .chain((!is_default).then_some(job.retry));
        leases.fold((u64::MAX, 0), |(shortest, longest), lease| (shortest.min(lease), longest.max(lease)))
    }

    /// Checks that a declared schedule adds no job once a newer version is in force, and that RERUN adds a job.
    pub(super) fn check_declarations(&self) {
        for (index, family) in self.families.iter().enumerate() {
            let (call, last) = (family.call(), family.finished.min(self.history.end));
            if let Some(due) = family.tick.and_then(time_of).filter(|_| call.word(1) == "DECLARE")
                && self.effective("CRON").any(|newer| {
                    (newer.word(1), newer.word(2)) == ("DECLARE", family.queue)
                        && newer.succeeded()
                        && self.settled(call) < newer.sent
                        && self.settled(newer) < due
                        && self.timeline.is_quiet(call.sent, due)
                })
            {
                self.report(
                    "schedule-outlives-version",
                    last,
                    family.body,
                    "a newer version was in force".to_owned(),
                );
            }
            let is_of_other = |job: &Tracked<'_>| family.id == Some(&job.id) && job.family != index;
            if family.source == Source::Single && family.has("RERUN") && self.jobs.iter().any(is_of_other) {
                self.report(
                    "rerun-adds-no-job",
                    last,
                    family.body,
                    "the reply names an earlier job".to_owned(),
                );
            }
        }
    }
}
