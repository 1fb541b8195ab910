//! Routes the jobs of one ADDJOBS to a topic whose filters read bodies.
//!
//! A job lists the bound queues whose filters it passes in two of its extras: `TARGETS` has each queue with its retry
//! time, and `TARGET_TTLS` those with their own TTL.
//!
//! Admission checks a batch once, as one *model* job that stands for all its jobs. The model lists every queue that
//! some body could reach. Each job then lists only its own queues, and the batch is charged for those. For example, if
//! the queues `eu` and `us` are bound with filters on the body's region, the model lists both, and a job for Europe
//! only `eu`.
//!
//! `add_jobs` calls `Routes::find` before admission, and `Routes::extras` after it.

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::store::Store;
use crate::types::JsonBody;
use crate::types::extras::{Pairs, TARGET_TTLS, TARGETS};
use crate::types::{BodyArg, Extras};

/// The bound queues of each job of a batch.
pub(super) struct Routes(Vec<BTreeSet<Box<[u8]>>>);

impl Routes {
    /// Applies the filters of a topic's bindings to each body. `extras` are those that all jobs of the batch have.
    pub(super) fn find(store: &Store, topic: &[u8], extras: &Extras<'_>, bodies: &[BodyArg<'_>]) -> Routes {
        let route = |body: &BodyArg<'_>| {
            let (body, bindings) = (JsonBody::new(body.bytes()), store.queues.policies.bindings(topic));
            bindings.flat_map(|bindings| bindings.queues_for(extras, &body)).map(Box::from).collect()
        };
        Routes(bodies.iter().map(route).collect())
    }

    /// The average number of bound queues, rounded up.
    pub(super) fn queues_per_job(&self) -> usize {
        self.0.iter().map(BTreeSet::len).sum::<usize>().div_ceil(self.0.len().max(1))
    }

    /// Returns the extras of each job: those of the admitted model, with only the job's own queues.
    pub(super) fn extras(&self, model: &Extras<'_>) -> Vec<Extras<'static>> {
        let lists = TargetLists::of(model);
        self.0.iter().map(|queues| lists.narrowed_to(queues.iter().map(|queue| &**queue))).collect()
    }
}

/// Returns the model's extras with only its first `count` bound queues. They represent an average job when
/// the batch's cost is computed.
pub(super) fn with_first_targets(model: &Extras<'_>, count: usize) -> Extras<'static> {
    let queues = Pairs::new(model.get(TARGETS).unwrap_or_default()).take(count);
    TargetLists::of(model).narrowed_to(queues.map(|(queue, _)| queue))
}

/// A model's lists of bound queues, indexed by queue, and its other extras.
struct TargetLists<'a> {
    /// `None` if the model does not fan out.
    retries: Option<BTreeMap<&'a [u8], &'a [u8]>>,
    ttls: BTreeMap<&'a [u8], &'a [u8]>,
    others: Extras<'static>,
}

impl<'a> TargetLists<'a> {
    fn of(model: &'a Extras<'_>) -> TargetLists<'a> {
        let list = |tag| model.get(tag).map(|list| Pairs::new(list).collect());
        let others = model.without(TARGETS).without(TARGET_TTLS).to_static();
        TargetLists { retries: list(TARGETS), ttls: list(TARGET_TTLS).unwrap_or_default(), others }
    }

    /// Rebuilds the model's extras, with only these queues in the two lists.
    fn narrowed_to<'q>(&self, queues: impl Iterator<Item = &'q [u8]>) -> Extras<'static> {
        let Some(all_retries) = &self.retries else { return self.others.clone() };
        let (mut retries, mut ttls) = (Vec::new(), Vec::new());
        for queue in queues {
            all_retries.get(queue).into_iter().for_each(|retry| Pairs::push(&mut retries, queue, retry));
            self.ttls.get(queue).into_iter().for_each(|ttl| Pairs::push(&mut ttls, queue, ttl));
        }
        let mut extras = self.others.with(TARGETS, &retries);
        if !ttls.is_empty() {
            extras.set(TARGET_TTLS, &ttls);
        }
        extras
    }
}
