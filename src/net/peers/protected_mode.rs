//! Refuses nodes that cannot prove who they are. A member can fetch all jobs, so a server that refuses remote clients also
//! refuses remote nodes that it does not expect, and one whose clients must log in refuses every such node.

use super::Peers;
use super::link::Link;
use super::send::LinkContext;
use crate::admin::Cut;
use crate::bus::{Header, LinkNote, Message};
use crate::engine::{Engine, Via};
use crate::net::log_limit::LogTopic;

impl Peers {
    /// Closes an incoming link if its message is the greeting of an uninvited node of another machine, unless a
    /// cluster secret or a certificate decides who may join. Returns whether it did.
    pub(in crate::net) fn refuse_uninvited(
        &mut self,
        slot: u32,
        via: Via,
        header: &Header,
        message: &Message<'_>,
        engine: &Engine,
        cx: LinkContext<'_>,
    ) -> bool {
        let Via::Peer { from, to, .. } = via else { return false };
        // A connection to one of this machine's own addresses also comes from that address.
        let is_local = from.is_loopback() || from == to;
        if is_local || self.has_secret() || !engine.is_uninvited(from, header, message) {
            return false;
        }
        if self.links.get(slot).is_none_or(Link::is_certified) {
            return false;
        }
        if let Some(unsaid) = self.log.due(LogTopic::Uninvited, cx.now) {
            tracing::warn!(
                %from, port = header.port, unsaid,
                "protected mode refuses a node of another machine; to let it join, run CLUSTER MEET with its address \
                 here too, or give all nodes a cluster-secret"
            );
        }
        self.close_refused(slot, engine, cx);
        true
    }

    /// Closes a link because this node accepts no other node, for the reason `why`.
    #[cold]
    pub(in crate::net) fn refuse_unchecked(
        &mut self,
        slot: u32,
        why: &str,
        engine: &Engine,
        cx: LinkContext<'_>,
    ) {
        if let (Some(link), Some(unsaid)) = (self.links.get(slot), self.log.due(LogTopic::Uninvited, cx.now))
        {
            tracing::warn!(address = %link.address(), unsaid, "refused another node: {why}");
        }
        self.close_refused(slot, engine, cx);
    }

    /// Tells the other node that it is refused, and closes the link.
    fn close_refused(&mut self, slot: u32, engine: &Engine, cx: LinkContext<'_>) {
        let Some(link) = self.links.get_mut(slot) else { return };
        link.output.push_note(&engine.header(), LinkNote::Uninvited);
        self.traffic.count_cut(Cut::Distrusted);
        self.write(slot, cx.registry);
        self.drop_link(slot, cx.registry, "uninvited");
    }
}
