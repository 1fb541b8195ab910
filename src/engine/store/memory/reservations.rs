//! Reserves the memory that a job will need later, from the time of its creation.
//!
//! A node cannot refuse the end of a job or its fan-out. A job whose outcome is retained, or that will become one job
//! per bound queue, is therefore accounted at its future size, so that producers are refused in time.
//!
//! A job in a topic fans out into one job for each queue in its extra `TARGETS`, and those jobs share one body unless
//! it is short (`bodies.rs`).

use super::bodies::{MIN_SHARED_LEN, may_share_body};
use crate::engine::runtime::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::derived::is_resend_key;
use crate::engine::store::heap::block_bytes;
use crate::engine::store::job::Job;
use crate::engine::store::job_table::groups::GROUPED_JOB_BYTES;
use crate::engine::store::outcomes::{KEY_ENTRY_BYTES, OUTCOME_BYTES};
use crate::engine::store::retained::RETAINED_BYTES;
use crate::types::Extras;
use crate::types::extras::{
    AFTER, ATTRIBUTES, DEAD_LETTER, GROUP, HISTORY, KEEP, KEY, LAST_ERROR, MEMBERS, Pairs, TARGETS, WINDOW,
};

/// An outcome's end reason, time and queue tag.
const OUTCOME_LIST_BYTES: usize = 56;

impl Store {
    /// Reserves the memory that a newly inserted job will need. The job must have extras.
    pub(crate) fn reserve_memory_for(&mut self, index: JobIndex) {
        let (job, extras) = (&self.jobs[index], self.jobs.extras_at(index));
        let (mut has_outcome, mut has_targets) = (false, false);
        for (tag, _) in extras.iter() {
            // The outcome also reserves the job's deduplication key (`WINDOW`), and recognizes a repeated
            // `ACKJOB … THEN` (`REPEATABLE`).
            has_outcome |= tag == KEEP || tag == WINDOW || tag == crate::types::extras::REPEATABLE;
            has_targets |= tag == TARGETS;
        }
        // Jobs derived from a job with a spilled body get only a reference to the body.
        let (mut bytes, body) = (0, job.body().bytes().map_or(0, <[u8]>::len));
        if has_outcome {
            let retains_body = self.queues.policy(job.queue).keep_body;
            // The outcome retains a copy of the body. That takes no more memory if the job's end frees the
            // original, but a shared original stays. A job with a key has a derived ID, but shares no body.
            let is_shared = may_share_body(job) && extras.get(KEY).is_none();
            let unfreed = if is_shared { body } else { 0 };
            bytes += growth_at_end(self.queues.name(job.queue), extras, retains_body.then_some(unfreed));
            if !retains_body && is_resend_key(extras) {
                // A task's end frees its body and options. Should that come too late, its outcome can be evicted.
                let options = extras.bytes().len() - extras.get(KEY).map_or(0, <[u8]>::len);
                bytes = bytes.saturating_sub(body + options + size_of::<Extras<'_>>());
            }
        }
        if has_targets && (!job.delay().is_zero() || job.phase.is_uncommitted()) {
            bytes += self.fan_out_bytes(extras, body);
        } else if has_targets {
            // The job waits only for its replicas, which is too brief to justify looking up the policies of the bound
            // queues.
            bytes += fan_out_bytes(extras, body, |_| None);
        }
        if bytes > 0 {
            self.jobs.reserve(index, bytes);
        }
    }

    /// Returns the total size of the jobs that the fan-out of a job with these extras and this body length will create.
    pub(crate) fn fan_out_bytes(&self, extras: &Extras<'_>, body: usize) -> usize {
        let is_kept = extras.get(KEEP).is_some();
        fan_out_bytes(extras, body, |queue| {
            let policy = self.queues.policy_named(queue);
            (is_kept || !policy.keep.is_zero()).then_some(policy.keep_body)
        })
    }
}

/// Like [`Store::fan_out_bytes`], with the policy lookup supplied by the caller. `keeps_body` returns `None` for a
/// queue whose jobs leave no outcomes, and otherwise whether the outcomes retain the body.
pub(crate) fn fan_out_bytes(
    extras: &Extras<'_>,
    body: usize,
    keeps_body: impl Fn(&[u8]) -> Option<bool>,
) -> usize {
    // Each job gets its own copy of a short body, and all share a long one.
    let (copied, shared) = if body < MIN_SHARED_LEN { (block_bytes(body), 0) } else { (0, body) };
    let each = Job::FIXED_BYTES + copied + inherited_bytes(extras);
    let of_queue = |(queue, _)| {
        each + keeps_body(queue).map_or(0, |keeps| growth_at_end(queue, extras, keeps.then_some(shared)))
    };
    Pairs::new(extras.get(TARGETS).unwrap_or_default()).map(of_queue).sum()
}

/// Returns the size of the extras that each job of a batch or a fan-out stores separately.
pub(crate) fn inherited_bytes(extras: &Extras<'_>) -> usize {
    /// An allowance for the rest of the list, beyond the values that are counted here.
    const LIST_OVERHEAD_BYTES: usize = 48;
    let texts = [ATTRIBUTES, DEAD_LETTER, LAST_ERROR, HISTORY, AFTER, MEMBERS]
        .into_iter()
        .filter_map(|tag| extras.get(tag));
    let group = extras.get(GROUP).map_or(0, |group| group.len() + GROUPED_JOB_BYTES);
    let values = texts.map(<[u8]>::len).sum::<usize>() + group;
    if values == 0 {
        return 0;
    }
    size_of::<Extras<'_>>() + block_bytes(values + LIST_OVERHEAD_BYTES)
}

/// Returns how much larger an outcome is than its job. `retained` is the part of a retained body that the job's end
/// does not free.
pub(crate) fn growth_at_end(queue: &[u8], extras: &Extras<'_>, retained: Option<usize>) -> usize {
    let key = extras.get(WINDOW).map_or(0, |_| KEY_ENTRY_BYTES);
    let body = retained.map_or(0, |body| RETAINED_BYTES + queue.len() + body);
    OUTCOME_BYTES + OUTCOME_LIST_BYTES + queue.len() + key + body - Job::FIXED_BYTES
}
