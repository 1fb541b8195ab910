//! Refuses peers that run a release before 0.13.0, whose messages this node no longer handles.
//!
//! Releases before 0.9.0 lack a feature bit, so their first frame shows them. Later ones differ only in the protocol
//! level of their ABOUT, which follows the first PONG. The refused process is remembered, so that it is not accepted
//! again on each new link. To the engine, it is a member behind a network partition.

use std::collections::VecDeque;

use super::Peers;
use super::claims::Sender;
use super::send::LinkContext;
use crate::admin::Cut;
use crate::bus::{Features, Header};
use crate::types::UnixMillis;

/// How many refused processes are remembered.
const MAX_REFUSED: usize = 256;

/// The processes that were refused, each with the time of that.
#[derive(Debug, Default)]
pub(super) struct OldReleases(VecDeque<(Sender, UnixMillis)>);

impl Peers {
    /// Closes the link if this frame comes from an old release. Returns whether it did.
    pub(super) fn refuse_old_sender(
        &mut self,
        slot: u32,
        header: &Header,
        frame: &[u8],
        cx: LinkContext<'_>,
    ) -> bool {
        let sender = Sender::of(header, frame);
        if header.features.is_some_and(|features| !features.contains(Features::OURS)) {
            self.refuse_process(slot, sender, cx);
            return true;
        }
        // Without an instance ID, only another ABOUT can show that the node was upgraded.
        let is_refused = self.old_releases.0.iter().any(|(refused, at)| {
            *refused == sender && (sender.is_unique() || cx.now.since(*at) < cx.config.cluster_node_timeout)
        });
        if is_refused {
            self.drop_link(slot, cx.registry, "of an old release");
        }
        is_refused
    }

    /// Refuses the process that has announced too low a protocol level on this link.
    pub(in crate::net) fn refuse_old_level(&mut self, slot: u32, cx: LinkContext<'_>) {
        if let Some(sender) = self.links.get(slot).and_then(|link| link.identity.sender()) {
            self.refuse_process(slot, sender, cx);
        }
    }

    /// Remembers the process at the other end of a link, and closes all links to it.
    fn refuse_process(&mut self, slot: u32, sender: Sender, cx: LinkContext<'_>) {
        let refused = &mut self.old_releases.0;
        if let Some((_, at)) = refused.iter_mut().find(|(earlier, _)| *earlier == sender) {
            *at = cx.now;
        } else if let Some(link) = self.links.get(slot) {
            refused.truncate(MAX_REFUSED - 1);
            refused.push_front((sender, cx.now));
            self.traffic.count_cut(Cut::Distrusted);
            tracing::error!(
                node = %sender.node, ip = %link.address().ip(),
                "refused a node that runs a release before 0.13.0; upgrade the cluster to 0.13.0 first, or, if all nodes \
                 have an AOF, stop them all and start them with this release"
            );
        }
        let others = self.links.iter().filter(|(_, link)| link.identity.sender() == Some(sender));
        for slot in Vec::from_iter(others.map(|(slot, _)| slot).chain([slot])) {
            self.drop_link(slot, cx.registry, "of an old release");
        }
    }
}
