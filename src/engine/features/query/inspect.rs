//! Read-only inspection commands: SHOW, QLEN, QPEEK and QSTAT.

use crate::engine::api::reply::QueueDetails;
use crate::engine::api::request::With;
use crate::engine::api::{Effects, JobState, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::store::{Job, Store};
use crate::types::extras::HISTORY;
use crate::types::{JobId, Millis, NodeSet};

/// Runs SHOW … HISTORY. The reply's extras include the history, even if it is empty.
pub(crate) fn show_with_history(local: &Local, id: Option<JobId>) -> Reply {
    let mut reply = local.show(id);
    if let Reply::Job(job) = &mut reply {
        let history =
            local.store.jobs.find(&job.id).and_then(|index| local.store.jobs.extras_at(index).get(HISTORY));
        job.extras.set(HISTORY, history.unwrap_or_default());
    }
    reply
}

/// Marks the reply to SHOW … WORKER so that the network layer adds the worker. The engine does not know connections.
pub(crate) fn with_worker(shown: Reply) -> Reply {
    match shown {
        Reply::Job(job) => Reply::JobAndWorker(job),
        other => other,
    }
}

/// Runs QLEN for this node.
pub(crate) fn queue_len(store: &Store, name: &[u8]) -> Reply {
    Reply::Int(store.queues.find_queue(name).map_or(0, |(_, queue)| queue.len() as i64))
}

/// Runs QPEEK: replies with the first `count` jobs of a queue, or with the last ones if `count` is negative.
pub(crate) fn peek(store: &Store, name: &[u8], count: i64, out: &mut Effects) -> Reply {
    let mark = out.rows_mark();
    if let Some((_, queue)) = store.queues.find_queue(name) {
        let wanted = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
        let size = |index| Effects::row_bytes(name, store.jobs[index].body().len());
        let fits = match count {
            0.. => out.fits_reply(queue.iter(&store.jobs).take(wanted).map(size)),
            _ => out.fits_reply(queue.iter_rev(&store.jobs).take(wanted).map(size)),
        };
        if !fits {
            return Reply::Refused(Refusal::ReplyTooLarge);
        }
        let mut show = |index| {
            let job: &Job = &store.jobs[index];
            debug_assert_eq!(job.state(), JobState::Queued);
            let (nacks, additional) = (job.nacks(), job.additional_deliveries());
            out.add_row(job.id, name, job.body(), nacks, additional, store.jobs.extras(job));
        };
        if count >= 0 {
            queue.iter(&store.jobs).take(wanted).for_each(&mut show);
        } else {
            queue.iter_rev(&store.jobs).take(wanted).for_each(&mut show);
        }
    }
    Reply::Jobs { rows: out.rows_since(mark), with: With::default() }
}

/// Runs QSTAT for this node.
pub(crate) fn queue_stat(local: &Local, name: &[u8]) -> Reply {
    let Some((id, queue)) = local.store.queues.find_queue(name) else { return Reply::NoSuchQueue };
    let traffic = queue.traffic.as_ref();
    let import_rate = traffic.map_or(0, |traffic| traffic.import_rate(local.store.now));
    let import_from = traffic.map_or(NodeSet::EMPTY, |traffic| traffic.provider_set(local.store.now));
    // Keep only members, because a node that was forgotten may no longer be in the node table.
    let import_from = local.node_ids(import_from.intersection(local.nodes.members()));
    let blocked = local.store.queues.blocked(id, queue, &local.store.jobs);
    let policy = local.store.queues.policy(id);
    let holdups = queue.holdups(blocked, local.store.now);
    let details = Box::new(QueueDetails {
        name: name.into(),
        len: queue.len() as u64,
        age: local.store.now.since(queue.created()),
        idle: local.store.now.since(queue.last_access()),
        blocked: blocked.into(),
        import_from,
        import_rate,
        jobs_in: queue.jobs_in(),
        jobs_out: queue.jobs_out(),
        pause: policy.own_pause(),
        oldest: local.store.jobs.oldest_in(queue).map_or(Millis(0), |created| local.store.now.since(created)),
        in_flight: u64::from(local.store.queues.in_flight(id)),
        ended: queue.ended(),
        comings: queue.arrivals(),
        moved: queue.moved(),
        held_by: queue.held_by(blocked),
        groups: holdups.groups,
        limit: holdups.limit.and_then(|limit| Some((limit, queue.budget_name(limit)?))),
        paused_limit: policy.paused_limit().map(Box::from),
    });
    match policy.paused_topic() {
        Some(topic) => Reply::QueueOfPausedTopic(details, topic.into()),
        None => Reply::Queue(details),
    }
}
