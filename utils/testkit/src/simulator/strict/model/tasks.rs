//! Checks the cluster's background work (schedules and replays), and the outcomes that it retains.
//!
//! A *tick* is one due time of a CRON schedule. An *outcome* is the record that remains of a finished job: WAITJOB
//! reports it, and REPLAY adds the job again if its body was kept. A *family* records the request that added a job;
//! a family without a tick stands for the CRON SET itself. Quotations are from the manual in `docs/`.

use super::super::SECOND;
use super::super::disruption::{ALL_NODES, PROPAGATION};
use super::super::history::{Call, Reply, duration, from_unix_ms, ms};
use super::families::{Family, Source, time_of};
use super::origins::Origin;
use super::{Model, SKEW, Tracked, passes};
use crate::simulator::clock::WALL_AT_START;

/// How long a healthy cluster may take to add the job of a tick. A refused one is tried again after 5.5 seconds.
const TICK_BOUND: u64 = 7 * SECOND;

impl<'a> Model<'a> {
    pub(super) fn check_tasks(&self) {
        self.check_schedules();
        for call in self
            .effective("REPLAY")
            .filter(|call| call.succeeded() && !call.has("STATE") && !call.has("STOP"))
        {
            self.check_replay(call);
        }
        for job in self.jobs.iter().filter(|job| !job.has_twin) {
            job.effective(&["WAITJOB"]).for_each(|call| self.check_outcome(job, call));
        }
    }

    /// Checks that an accepted schedule adds jobs, if its queue accepts them.
    fn check_schedules(&self) {
        for family in
            self.families.iter().filter(|family| family.source == Source::Schedule && family.tick.is_none())
        {
            let (set, Some(every)) = (family.call(), family.option("EVERY").map(duration)) else { continue };
            let deadline = set.sent + 2 * every + SECOND;
            let is_changed = self
                .effective("CRON")
                .any(|call| !std::ptr::eq(call, set) && call.word(2) == set.word(2) && call.sent <= deadline);
            let may_be_refused =
                self.policies.has_any(family.queue) || family.has("DEDUP") || family.has("MAXLEN");
            if set.succeeded() && !may_be_refused {
                self.check_ticks(family, every);
            }
            let has_jobs = self.jobs.iter().any(|job| job.body == family.body);
            if set.succeeded()
                && !has_jobs
                && !is_changed
                && !may_be_refused
                && self.timeline.is_quiet(set.sent, deadline)
            {
                self.report(
                    "schedule-adds-nothing",
                    deadline,
                    family.body,
                    "CRON SET was accepted, and no job followed".to_owned(),
                );
            }
        }
    }

    /// Checks that each tick gets a job. A tick is missed only "if no node can add a tick's job within a minute".
    fn check_ticks(&self, family: &Family<'a>, every: u64) {
        let (set, begin) = (family.call(), self.settled(family.call()));
        let declared_name = format!("disque-task:{}:{}", set.word(2), set.word(3));
        let changes = self.effective("CRON").filter(|call| {
            !std::ptr::eq(*call, set)
                && ["SET", "DECLARE", "PAUSE", "RESUME", "DEL"].contains(&call.word(1))
                && (call.word(2) == set.word(2) || call.word(2) == declared_name)
                // A new definition does not end a pause.
                && (self.settled(call) >= set.sent || call.word(1) == "PAUSE")
        });
        let end = changes.map(|call| call.sent).fold(self.history.end, u64::min);
        if begin >= end || self.timeline.may_forget(ALL_NODES, set.sent, begin) {
            return;
        }
        let of_schedule = self.jobs.iter().filter(|job| job.body == family.body);
        let born: Vec<(u64, u64)> =
            of_schedule.filter_map(|job| Some((time_of(job.attribute("due")?)?, job.born()))).collect();
        // Ticks are multiples of `every` in the time of day, which is `offset` at the start of the run.
        let offset = WALL_AT_START % (86_400 * SECOND);
        for tick in ((begin + offset).next_multiple_of(every) - offset..end).step_by(every as usize) {
            let deadline = self.timeline.quiet_for(TICK_BOUND, tick);
            let disrupted_since = self.timeline.last_quiet(TICK_BOUND, tick);
            if deadline < end.min(disrupted_since + 60 * SECOND)
                && !born.iter().any(|(due, at)| *due == tick && *at <= deadline)
            {
                let text = format!("the tick at {} had no job by {}", ms(tick), ms(deadline));
                return self.report("tick-has-no-job", deadline, family.body, text);
            }
        }
    }

    /// Checks that a replay that reports `ended` has replayed every retained job.
    fn check_replay(&self, start: &'a Call) {
        let related = || {
            self.effective("REPLAY").filter(|call| {
                call.word(1) == start.word(1) && call.node == start.node && call.sent >= start.sent
            })
        };
        let is_ended = |call: &&Call| {
            call.reply()
                .is_some_and(|reply| reply.items().first().and_then(|row| row.text_at(1)) == Some("ended"))
        };
        let Some(report) = related().find(is_ended) else { return };
        let was_stopped = related().any(|call| call.has("STOP") && call.sent <= report.sent);
        let has_restarted = self
            .timeline
            .during(start.sent, report.sent)
            .any(|entry| entry.kind.is_exclusive() && entry.affects(1 << start.node));
        if was_stopped || has_restarted {
            return;
        }
        let into = start.option("INTO").unwrap_or(start.word(1));
        // A replay with a name that was used before skips the jobs that were replayed then.
        let is_repeated = self
            .effective("REPLAY")
            .filter(|call| start.has("NAME") && call.option("NAME") == start.option("NAME"))
            .count()
            > 1;
        let bound = |keyword| start.option(keyword).and_then(|ms| ms.parse().ok()).map(from_unix_ms);
        for job in self
            .jobs
            .iter()
            .filter(|job| job.queue == start.word(1) && !job.may_be_from(Origin::Replay) && !job.has_twin)
        {
            let is_in_range = bound("FROM").is_none_or(|from| job.created > from + SKEW)
                && bound("TO").is_none_or(|to| job.created + SKEW < to);
            let keeps_body =
                self.policies.values(&job.queue, "keep-body", job.admitted(), start.sent).must_be(&["yes"]);
            let is_selected = is_in_range && keeps_body && passes(start.option("WHERE"), &job.attributes);
            let from = if is_repeated { 0 } else { start.sent };
            if is_selected
                && self.retained_ack(job, start.sent, report.sent).is_some()
                && !self.has_entered(job, into, (from, report.sent))
            {
                let text = format!(
                    "the REPLAY at {} reports `ended`, and {} never reached {into}",
                    ms(start.sent),
                    job.id
                );
                self.report("replay-incomplete", report.sent, &job.body, text);
            }
        }
    }

    /// The one acknowledgement of a job, if its outcome must be retained from `from` to `to`.
    fn retained_ack(&self, job: &Tracked<'a>, from: u64, to: u64) -> Option<&'a Call> {
        let enders: Vec<&Call> = job.effective(&["ACKJOB", "FASTACK", "CANCEL", "DELJOB"]).collect();
        let [ack] = enders[..] else { return None };
        let by_policy = self.keeps(job).certain();
        let keep = self.family(job).option("KEEP").or(by_policy).filter(|_| job.is_root()).map(duration)?;
        let is_plain = ack.name() == "ACKJOB"
            && ack.reply() == Some(&Reply::Int(1))
            && self.end_of(job, ack.sent - 1).is_none();
        let is_safe = !self.timeline.may_forget(job.holders(to), job.born(), to)
            && !self.is_purged(&job.queue, job.family, job.created, to);
        (is_plain && is_safe && self.settled(ack) <= from && to + SECOND < ack.sent + keep).then_some(ack)
    }

    /// Checks that WAITJOB reports the true outcome, including a retained result.
    fn check_outcome(&self, job: &Tracked<'a>, call: &Call) {
        let Some(row) = call.reply().and_then(|reply| reply.items().first()) else { return };
        let (state, reason, at) = (row.text_at(1), row.text_at(2), call.finished);
        let is_healthy = !self.timeline.has_fault(ALL_NODES, job.admitted(), at);
        let text = format!("n{} answered WAITJOB with {row}", call.node);
        // A tenant's results may take twice its quota, and the generator's quota is less than half of one outcome.
        let is_over_quota = |ack: &Call| {
            self.policies.values(&job.queue, "tenant-max-bytes", ack.sent, self.settled(ack)).may_be_on()
        };
        if let Some(ack) =
            self.retained_ack(job, call.sent, at).filter(|_| self.timeline.is_quiet(call.sent, at))
            && (state != Some("done")
                || ack.option("RESULT").is_some_and(|result| {
                    row.text_at(3) != Some(result) && !(row.text_at(3).is_none() && is_over_quota(ack))
                }))
        {
            self.report("result-lost", at, &job.body, text.clone());
        }
        let is_acknowledged = job.effective(&["ACKJOB", "FASTACK"]).any(|ack| ack.sent <= at);
        // The job certainly existed and was unfinished during the whole call.
        let is_open = job.born() < call.sent
            && job.gone() > at + 2 * PROPAGATION
            && self.end_of(job, at).is_none()
            && job.retry > 0;
        let is_wrong = match state {
            Some("done") => is_open || (reason == Some("acknowledged") && !is_acknowledged),
            Some("unknown") => is_open && self.timeline.is_quiet(call.sent, at),
            _ => false,
        };
        if is_wrong && is_healthy {
            self.report("wrong-outcome", at, &job.body, text);
        }
    }
}
