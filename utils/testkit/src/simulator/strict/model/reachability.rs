//! Checks progress during a partial partition: once it has been noticed, a worker gets a waiting job within a few seconds
//! if its node reaches the job's node (docs/reference/timing.md, "A broken link").

use super::super::disruption::Kind;
use super::super::history::{Call, ms};
use super::super::scenario::Nodes;
use super::super::{MS, SECOND};
use super::{Model, Tracked};

/// How long the nodes may take to notice a broken link: a ping interval, `cluster-takeover-timeout`, and the time for which
/// they wait to see whether the others lose the same member.
const NOTICE_TIME: u64 = 5 * SECOND;
/// How long a worker may stay idle after that.
const IDLE_BOUND: u64 = 3 * SECOND;
/// A fetch that gets a job only after this long has found its worker idle.
const IDLE_FETCH: u64 = 300 * MS;
/// A worker counts as idle while its idle fetches are at most this far apart, even if it gets other jobs in between.
const IDLE_GAP: u64 = 500 * MS;

/// Returns the periods in which a worker at each node kept finding no job, as node, start and end.
fn idle_periods(fetches: &[&Call]) -> Vec<(usize, u64, u64)> {
    let mut periods: Vec<(usize, u64, u64)> = Vec::new();
    for call in fetches {
        let Some((end, reply)) = &call.result else { continue };
        if reply.items().is_empty() || *end >= call.sent + IDLE_FETCH {
            match periods.iter_mut().rfind(|(node, _, to)| *node == call.node && call.sent <= to + IDLE_GAP) {
                Some((_, _, to)) => *to = (*to).max(*end),
                None => periods.push((call.node, call.sent, *end)),
            }
        }
    }
    periods
}

impl<'a> Model<'a> {
    /// Checks one job against the fetches that could have got it.
    pub(super) fn check_reachable_job(&self, job: &Tracked<'a>, fetches: &[&Call]) {
        let cuts = self.timeline.entries.iter().filter(|entry| entry.kind == Kind::OneWay);
        if job.group.is_some() || cuts.clone().next().is_none() {
            return;
        }
        for (node, idle_from, idle_to) in idle_periods(fetches) {
            // A wait begins with the last of these events.
            let starts = cuts
                .clone()
                .map(|cut| cut.from + NOTICE_TIME)
                .chain(job.samples.iter().map(|sample| sample.at));
            let is_neglected = |from: &u64| {
                let to = from + IDLE_BOUND;
                to <= idle_to
                    && self.reachable_during_cuts(node, *from, to).is_some_and(|reachable| {
                        job.between(*from, to).all(|sample| sample.queued & reachable != 0)
                    })
                    && job.deliveries.iter().all(|delivery| !(*from..=to).contains(&delivery.at))
                    && self.is_unlimited(job, *from, to)
            };
            if let Some(from) = starts.map(|start| start.max(idle_from)).find(is_neglected) {
                let (id, queue) = (&job.id, &job.queue);
                let text = format!(
                    "{id} waited in {queue} from {} on, within reach of an idle worker at n{node}",
                    ms(from)
                );
                return self.report("reachable-job-not-delivered", from + IDLE_BOUND, &job.body, text);
            }
        }
    }

    /// Returns the nodes that `node` reaches, if noticed cuts of links are the only disruptions throughout the period.
    fn reachable_during_cuts(&self, node: usize, from: u64, to: u64) -> Option<Nodes> {
        let mut disruptions = self.timeline.during(from, to).peekable();
        disruptions.peek()?;
        disruptions.try_fold(Nodes::MAX, |reachable, cut| {
            let is_noticed = cut.kind == Kind::OneWay && cut.from + NOTICE_TIME <= from && to <= cut.until;
            // A link needs both directions.
            let lost = match cut.node == node {
                true => cut.nodes & !(1 << node),
                false if cut.nodes & (1 << node) != 0 => 1 << cut.node,
                false => 0,
            };
            is_noticed.then_some(reachable & !lost)
        })
    }
}
