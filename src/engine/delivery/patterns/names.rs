//! Finds the queues on other nodes that match the prefix of a `GETJOB … FROM PATTERN` (`patterns.rs`).
//!
//! While workers use a prefix, their node sends ASKNAMES to the other nodes once a second. Each answers with up to two
//! pages (NAMES) of its matching queues that have jobs and are not parked. The first page lists the queues with the oldest
//! jobs. The second rotates through the other queues, which would otherwise starve while rate limits keep the same queues
//! on the first.
//!
//! A node with workers of its own sends short pages, or busy nodes would pull the same jobs back and forth. A node whose
//! workers have used up the names and are idle asks again at once, so the number of names follows the demand.
//!
//! Routing fetches jobs for a queue that has workers in its line. Workers join the lines of few limited queues, so a node
//! also *announces* a limited queue when it gets a job: it sends the name to those that have asked lately.

use std::collections::{BTreeMap, BTreeSet};

use super::gathering::{MAX_SUPPLIED, may_be_hidden};
use super::prefixes::{Indexing, Pattern};
use super::{MAX_LIMITED_QUEUES, MAX_QUEUES, open_queue};
use crate::bus::Message;
use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::delivery::getjob::charges::intern_if_capacity;
use crate::engine::delivery::routing::watching::watchable_nodes;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::Store;
use crate::engine::store::queue::line::WaiterKey;
use crate::engine::store::queue::pulls;
use crate::engine::store::queue_table::prefixes::Position;
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// The time between two ASKNAMES for a prefix, unless the answers are used up sooner.
const NAMES_INTERVAL: Millis = Millis(1000);
/// For how long after its ASKNAMES a node is sent announcements.
const ANNOUNCEMENT_PERIOD: Millis = Millis(30_000);
/// The size of a page from a node that has workers for the prefix.
const SHORT_PAGE: usize = 32;
/// The maximum number of times that workers join a line because of one NAMES message.
const JOINS_PER_MESSAGE: usize = 2048;

/// What other nodes have named since this node's last ASKNAMES for a prefix.
#[derive(Debug, Default)]
pub(super) struct RemoteQueues {
    asked_at: UnixMillis,
    /// The queues whose lines the workers join, and how many of them have a limit.
    names: BTreeSet<Box<[u8]>>,
    limited: usize,
    /// How many queues were named that had no job here, and how many fetches have ended since the request.
    named: usize,
    fetches: usize,
    /// How many jobs the workers have taken since the request, and between the last two requests.
    taken: u32,
    taken_before: u32,
    /// How many jobs were pulled from each node for busy workers.
    pulled: BTreeMap<NodeIndex, u32>,
}

/// Another node that has sent ASKNAMES.
#[derive(Debug, Default)]
pub(super) struct Requester {
    asked_at: UnixMillis,
    /// The position after which its next rotating page starts.
    cursor: Option<Position>,
    /// How many more queues may be announced to it. One page is allowed for each request.
    announcements_left: usize,
}

impl RemoteQueues {
    pub(super) fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.names.iter().map(|name| &**name)
    }

    pub(super) fn next_request_at(&self) -> UnixMillis {
        self.asked_at + NAMES_INTERVAL
    }

    pub(super) fn note_fetch(&mut self) {
        self.fetches += 1;
    }

    pub(super) fn note_delivery(&mut self) {
        self.taken = self.taken.saturating_add(1);
    }

    /// Returns how many more jobs busy workers may pull from a node before the next request: half as many again as they
    /// take in that time. More would only wait here instead of there, and each move leaves a replica.
    fn allowance(&self, node: NodeIndex) -> u32 {
        let taken = self.taken.max(self.taken_before).max(1);
        taken.saturating_add(taken / 2).saturating_sub(self.pulled.get(&node).copied().unwrap_or(0))
    }

    /// Returns how many fetches are likely to end within `span`.
    pub(super) fn fetches_within(&self, span: Millis, now: UnixMillis) -> u32 {
        (self.fetches as u64 * span.0 / now.since(self.asked_at).0.max(10 * span.0)) as u32
    }

    /// Whether the other nodes probably have more queues, and the workers have dealt with a quarter of those that were named.
    /// The workers of the naming node may take the rest, above all the oldest.
    pub(super) fn is_used_up(&self) -> bool {
        self.named >= SHORT_PAGE && 4 * self.fetches >= self.named
    }

    /// Sends ASKNAMES to the other nodes, unless the last request is too recent.
    pub(super) fn ask_periodically(&mut self, local: &mut Local, prefix: &[u8], out: &mut Effects) {
        if self.next_request_at() <= local.store.now {
            self.ask(local, prefix, out);
        }
    }

    /// Like [`RemoteQueues::ask_periodically`], but asks early if the last answers are used up.
    pub(super) fn ask_for_idle_worker(&mut self, local: &mut Local, prefix: &[u8], out: &mut Effects) {
        if self.is_used_up() {
            self.ask(local, prefix, out)
        } else {
            self.ask_periodically(local, prefix, out)
        }
    }

    fn ask(&mut self, local: &mut Local, prefix: &[u8], out: &mut Effects) {
        *self =
            RemoteQueues { asked_at: local.store.now, taken_before: self.taken, ..RemoteQueues::default() };
        let supporting = local.nodes.current_members();
        local.nodes.send_all(supporting, &Message::AskNames { prefix: prefix.to_vec().into() }, out);
    }

    /// Records a named queue. Returns false if workers are in too many such lines to join this one.
    fn insert(&mut self, store: &Store, name: &[u8]) -> bool {
        self.named += usize::from(store.queues.find_queue(name).is_none_or(|(_, queue)| queue.is_empty()));
        if self.names.contains(name) {
            return true;
        }
        let is_limited = store.queues.is_limited(name);
        let fits = self.names.len() < MAX_QUEUES && !(is_limited && self.limited >= MAX_LIMITED_QUEUES);
        if fits {
            self.names.insert(name.into());
            self.limited += usize::from(is_limited);
        }
        fits
    }
}

impl Pattern {
    /// Answers ASKNAMES with the page of the oldest queues and, if there are more queues, with the next rotating page.
    pub(super) fn send_names(&mut self, local: &mut Local, to: NodeIndex, prefix: &[u8], out: &mut Effects) {
        debug_assert!(self.is_indexed, "an incomplete index would omit queues");
        let now = local.store.now;
        let has_workers = local.store.queues.is_prefix_wanted(prefix, now - pulls::PERIOD);
        let size = if has_workers { SHORT_PAGE } else { MAX_QUEUES };
        let requester = self.requesters.entry(local.nodes.id(to)).or_default();
        let cursor = send_page(local, to, prefix, None, size, out)
            .and_then(|end| send_page(local, to, prefix, requester.cursor.max(Some(end)), size, out));
        *requester = Requester { asked_at: now, cursor, announcements_left: size };
    }
}

impl Delivery {
    /// Handles ASKNAMES: a client of another node wants jobs from the queues with this prefix.
    pub(crate) fn ask_names(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        prefix: &[u8],
        out: &mut Effects,
    ) {
        let pattern = self.patterns.touch(&mut local.store, prefix, Indexing::Incremental);
        if pattern.is_indexed {
            pattern.send_names(local, sender, prefix, out);
        } else {
            pattern.pending_requesters.insert(local.nodes.id(sender));
        }
    }

    /// Announces a limited queue that has got a job or has woken, and for which no local worker waits.
    pub(super) fn announce_queue(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        let Local { store, nodes, .. } = local;
        for prefix in store.queues.prefixes_with_job(queue_id) {
            let Some(pattern) = self.patterns.by_prefix.get_mut(prefix) else { continue };
            for (node, requester) in &mut pattern.requesters {
                if requester.announcements_left > 0
                    && store.now < requester.asked_at + ANNOUNCEMENT_PERIOD
                    && let Some(node) = nodes.find_member(node)
                {
                    requester.announcements_left -= 1;
                    let (prefix, names) = (prefix.to_vec().into(), vec![store.queues.name(queue_id).into()]);
                    nodes.send_if_supported(NodeSet::only(node), &Message::Names { prefix, names }, out);
                }
            }
        }
    }

    /// Watches the first of the queues that `node` has named, as far as the prefix can list them. Returns how many those are.
    fn watch_named(
        &mut self,
        local: &mut Local,
        node: NodeIndex,
        prefix: &[u8],
        names: &[Box<[u8]>],
        out: &mut Effects,
    ) -> usize {
        if !watchable_nodes(local).contains(node) {
            return 0;
        }
        let (now, mut room) = (local.store.now, MAX_SUPPLIED - self.patterns.get(prefix).supplied.len());
        for (at, name) in names.iter().enumerate() {
            let is_listed = local
                .store
                .queues
                .find(name)
                .is_some_and(|id| self.patterns.get(prefix).supplied.contains(&id));
            let fits = (is_listed || room > 0) && !may_be_hidden(&local.store, prefix, name);
            let Some(queue_id) = fits.then(|| intern_if_capacity(&mut local.store, name)).flatten() else {
                return at;
            };
            room -= usize::from(!is_listed);
            self.keep_watching(local, queue_id, out);
            if !local.store.queues.open(queue_id, now).suppliers().is_empty() {
                self.patterns.note_supply(&local.store, queue_id);
            }
        }
        names.len()
    }

    /// Handles NAMES: another node has jobs in these queues. Spreads the blocked workers over the queues' lines, which
    /// makes routing fetch the jobs. If no worker is blocked, pulls about as many jobs as the workers take (`routing/pulling.rs`).
    pub(crate) fn names_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        prefix: &[u8],
        mut names: Vec<Box<[u8]>>,
        out: &mut Effects,
    ) {
        let Some(pattern) = self.patterns.by_prefix.get_mut(prefix) else { return };
        names.retain(|name| name.starts_with(prefix));
        names.truncate(MAX_QUEUES);
        // A queue that lacks a permit here needs no further job, nor does one whose next job is hidden.
        let Store { queues, jobs, .. } = &local.store;
        names.retain(|name| {
            !queues
                .find_queue(name)
                .is_some_and(|(id, queue)| queue.lacks_permit() || queues.hides_next_job(prefix, id, jobs))
        });
        let (names, overflow): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|name| pattern.remote.insert(&local.store, name));
        let workers: Vec<WaiterKey> = pattern.waiters.values().take(JOINS_PER_MESSAGE).copied().collect();
        let watched = self.watch_named(local, sender, prefix, &names, out);
        if workers.is_empty() {
            let allowance = self.patterns.get(prefix).remote.allowance(sender);
            let pulled =
                self.pull_from(local, sender, &[&names[watched..], &overflow].concat(), Some(allowance), out);
            *self.patterns.get(prefix).remote.pulled.entry(sender).or_default() += pulled;
            return;
        }
        // A worker leaves all lines when it gets a job, and then rejoins only those in `RemoteQueues`. So the queues that
        // do not fit there are pulled.
        self.pull_from(local, sender, &overflow, None, out);
        let workers_per_queue = (JOINS_PER_MESSAGE / names.len().max(1)).min(workers.len());
        let mut workers = workers.iter().cycle();
        for name in names.iter().filter(|_| workers_per_queue > 0) {
            let queue_id = open_queue(&mut local.store, name);
            for key in workers.by_ref().take(workers_per_queue) {
                if !self.waiters.is_in_line(*key, queue_id) {
                    self.join_another_line(local, *key, queue_id, out);
                }
            }
        }
    }
}

/// Sends one NAMES message with up to `size` queues that follow `position` in the order of their oldest jobs. Returns the
/// position of the last one if more follow.
fn send_page(
    local: &mut Local,
    to: NodeIndex,
    prefix: &[u8],
    mut position: Option<Position>,
    size: usize,
    out: &mut Effects,
) -> Option<Position> {
    let mut names = Vec::<Box<[u8]>>::new();
    while names.len() < size
        && let Some((age, queue_id)) = local.store.queues.next_by_age(prefix, position, &local.store.jobs)
    {
        position = Some((age, queue_id));
        names.push(local.store.queues.name(queue_id).into());
    }
    if !names.is_empty() {
        let prefix = prefix.to_vec().into();
        local.nodes.send_if_supported(NodeSet::only(to), &Message::Names { prefix, names }, out);
    }
    position.filter(|_| local.store.queues.next_by_age(prefix, position, &local.store.jobs).is_some())
}
