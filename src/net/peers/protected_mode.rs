//! Protected mode on the bus. A member can fetch all jobs, so a server that refuses remote clients also refuses remote
//! nodes that it does not expect.

use super::Peers;
use super::send::LinkContext;
use crate::admin::Cut;
use crate::bus::internal::Message;
use crate::bus::{Header, LinkNote};
use crate::engine::Via;
use crate::engine::internal::Engine;
use crate::net::log_limit::LogTopic;

impl Peers {
    /// Closes an incoming link if its message is the greeting of an uninvited node of another machine, unless a
    /// cluster secret or a certificate decides who may join. Returns whether it did.
    pub(in crate::net) fn refuse_uninvited(
        &mut self,
        (slot, via): (u32, Via),
        (header, message): (&Header, &Message<'_>),
        engine: &Engine,
        cx: LinkContext<'_>,
    ) -> bool {
        let Via::Peer { from, to, .. } = via else { return false };
        // A connection to one of this machine's own addresses also comes from that address.
        let is_local = from.is_loopback() || from == to;
        if is_local || self.has_secret() || !engine.is_uninvited(from, header, message) {
            return false;
        }
        let Some(link) = self.links.get_mut(slot).filter(|link| !link.is_certified()) else { return false };
        link.output.push_note(&engine.header(), LinkNote::Uninvited);
        self.traffic.count_cut(Cut::Distrusted);
        if let Some(unsaid) = self.log.due(LogTopic::Uninvited, cx.now) {
            tracing::warn!(
                %from, port = header.port, unsaid,
                "protected mode refuses a node of another machine; to let it join, run CLUSTER MEET with its address \
                 here too, or give all nodes a cluster-secret"
            );
        }
        self.write(slot, cx.registry);
        self.drop_link(slot, cx.registry, "uninvited, in protected mode");
        true
    }
}
