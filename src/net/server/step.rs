//! Performing the effects of a step.

use super::Server;
use crate::bus::NodesConf;
use crate::bus::internal::Durability;
use crate::engine::internal::{Effect, Engine, Outgoing, Refusal, Reply};
use crate::net::peers::Carrier;
use crate::net::process::os_text;
use crate::net::security::filter;
use crate::net::storage::NodesFile;
use crate::types::UnixMillis;

impl Server {
    /// Performs the effects at hand, in order.
    pub(in crate::net) fn perform(&mut self, acting: u32) {
        if self.effects.needs_reads() {
            self.spill.begin_reads(&mut self.effects);
        }
        let hold = self.aof.append(&self.effects);
        self.clients.hold = hold;
        let (mut header, mut has_saved, mut unsaved) = (None, false, None::<String>);
        let by = Carrier { registry: self.poll.registry(), config: &self.config, now: self.now };
        for effect in self.effects.iter() {
            match (effect, &unsaved) {
                // Nobody is told OK about a change that a restart would forget.
                (Effect::Reply { client, reply: Reply::Ok }, Some(why)) => {
                    self.clients.reply_failure(*client, why, acting);
                }
                // Nor is another node told that tombstones are stored.
                (Effect::Send { message: Outgoing::Other(message), .. }, _)
                    if (has_saved && message.durability() == Durability::AfterLogAndNodeTable)
                        && (unsaved.is_some() || self.nodes_file.sync(&self.engine, self.now).is_err()) => {}
                (Effect::Reply { reply: Reply::Piece { question, piece }, .. }, _) => {
                    self.http.iter_mut().for_each(|mailbox| mailbox.page_arrived(*question, piece));
                    self.lookups.take_answer(*question, piece, self.now);
                }
                (Effect::Reply { client, reply: Reply::Refused(Refusal::OutOfMemory) }, _) => {
                    self.clients.reply_failure(*client, &self.out_of_memory_text(), acting);
                }
                (Effect::Reply { client, reply: Reply::Hello { me, nodes } }, _) => {
                    self.clients.reply_hello(*client, (me, nodes), &self.bus.members, &self.config, acting);
                }
                (Effect::Reply { client, reply: Reply::Words(rows) }, _)
                    if let Some(right) = self.listing =>
                {
                    let user = self.clients.user(*client).unwrap_or(self.users.default_user());
                    let reply = filter::narrowed_rows(rows, user, right);
                    self.clients.reply(*client, &reply, &self.effects, acting, self.config.client_port());
                }
                (Effect::Reply { client, reply }, _) if filter::may_tell_of_others(reply) => {
                    let user = self.clients.user(*client).unwrap_or(self.users.default_user());
                    let narrowed = filter::narrowed(reply, user, &self.engine);
                    let reply = narrowed.as_ref().unwrap_or(reply);
                    self.clients.reply(*client, reply, &self.effects, acting, self.config.client_port());
                }
                (Effect::Reply { client, reply }, _) => {
                    self.clients.reply(*client, reply, &self.effects, acting, self.config.client_port());
                }
                (Effect::Send { to, message }, _)
                    if self.spill.messages.take(*to, message, &self.effects, hold, self.now) => {}
                (Effect::Send { to, message }, _) => {
                    let (promises, message) = (message.is_promise(), self.effects.message(message));
                    let header = header.get_or_insert_with(|| self.engine.header());
                    if promises && !hold.is_none() {
                        self.aof.hold_back(hold, *to, &message);
                    } else {
                        self.bus.send(*to, header, &message, by);
                    }
                }
                (Effect::OpenLink { link, address }, _) => self.bus.open_link(*link, *address, by),
                (Effect::CloseLink { link }, _) => self.bus.close_link(*link, by),
                (Effect::PeerFeatures { link, features }, _) => self.bus.set_features(*link, *features),
                (Effect::WriteSegment(segment), _) => self.spill.writes.built.push(segment.clone()),
                (Effect::CorruptBodyDropped, _) => self.spill.reads.corrupt += 1,
                (Effect::SaveNodes(conf), _) => {
                    let saved = self.nodes_file.store_for(acting, conf, &self.engine, self.now);
                    if !conf.nodes.is_empty() {
                        self.bus.members.update(conf);
                    }
                    (has_saved, unsaved) = (true, saved.err().or(unsaved));
                }
            }
        }
    }
}

impl NodesFile {
    /// Stores changes for the client that acts. An error is the reply for those who would be told OK.
    fn store_for(
        &mut self,
        acting: u32,
        conf: &NodesConf,
        engine: &Engine,
        now: UnixMillis,
    ) -> Result<(), String> {
        let saved = self.store(conf, engine, now);
        self.await_sync(acting);
        saved.map_err(|error| {
            tracing::error!(%error, "cannot save the node table");
            format!("ERR error saving the cluster node config: {}", os_text(&error))
        })
    }
}
