//! ADDJOB … ONCE: decides whether a random key needs a search, although the command does not say whether it is a repetition.
//!
//! A node that has the first job refuses the replica of a second (`conflicts.rs`). So no search is needed if the second job can
//! get replicas only where the first has them. Both go to the nodes that rank highest for their key, unless the sendings have
//! seen different clusters, or have begun in different zones.

use super::{AddRequest, KeyLookups};
use crate::engine::admission::admit;
use crate::engine::api::Replication;
use crate::engine::local::Local;
use crate::types::limits::ONCE_WINDOW;
use crate::types::{KeyMark, UnixMillis};

impl KeyLookups {
    /// Has all keys of ONCE searched for a while, because the nodes that get their replicas may have changed.
    pub(super) fn note_change_of_placement(&mut self, now: UnixMillis) {
        self.placement_varies_until = now + ONCE_WINDOW;
    }

    /// Whether the replicas of a job with ONCE would meet those of an earlier sending.
    pub(super) fn would_meet_first_job(&mut self, local: &Local, key: KeyMark) -> bool {
        let (nodes, now) = (&local.nodes, local.store.now);
        let is_whole =
            nodes.unhealthy_targets().is_empty() && nodes.replica_targets().contains_all(nodes.members());
        if !is_whole {
            self.note_change_of_placement(now);
        }
        let search = &self.by_key[&key];
        let Some(AddRequest { job, .. }) = search.addition() else { return false };
        let terms = admit::terms_in(local, &search.queue, job);
        let is_everywhere = nodes.members().len() < u32::from(terms.replicate.min(terms.replicate_min + 1));
        terms.replicate_min > 1
            && job.replication != Replication::Async
            && (is_everywhere || !nodes.has_zones() && self.placement_varies_until <= now)
    }
}
