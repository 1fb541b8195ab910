//! The requesting side of ASKPAGE. Fetches one page from each node for the dashboard, and looks up the queues of jobs
//! that this node does not know.
//!
//! Both kinds of reply go to the engine's driver, not to a connection. Every request gets a reply, even if its client
//! has disconnected.
//!
//! A job that has ended without an outcome may live on as a dead letter, or as the job that a redrive has made of that.
//! It belongs to the queue of the first such successor, because commands that name the job act on its successors.
//!
//! ASKPAGE asks for a page, and `dashboard.rs` answers it.

use std::collections::{BTreeMap, BTreeSet};

use super::dashboard;
use crate::engine::api::request::pages::{Answers, AskPages, FoundQueues, PAGE_TIMEOUT};
use crate::engine::api::{ClientId, Effects, Reply};
use crate::engine::local::Local;
use crate::engine::runtime::{Gather, Gathered};
use crate::engine::store::derived::dead_letter_source;
use crate::engine::store::{BodyReads, Store};
use crate::types::criteria::Criteria;
use crate::types::extras::{ENDED, ENDED_IN};
use crate::types::pages::{Answer, Matches, PageRequest};
use crate::types::search::Search;
use crate::types::{JobId, NodeId, NodeIndex, NodeSet, Piece, UnixMillis};

/// How many jobs a lookup requests in one round. Each answer carries up to 64 KiB of the job's body.
const JOBS_AT_ONCE: usize = 256;

#[derive(Debug)]
enum Round {
    /// The requests that have no answer yet, and the answers to the others.
    Pages(BTreeMap<NodeIndex, PageRequest>, Answers),
    Lookup(Lookup),
}

/// A lookup of the queues of some jobs. Each job is requested by its ID.
#[derive(Debug)]
struct Lookup {
    client: ClientId,
    unasked: Vec<JobId>,
    /// The jobs of this round that are not found yet.
    open: BTreeSet<JobId>,
    /// How many answers are outstanding from each node.
    owed: BTreeMap<NodeIndex, usize>,
    /// In a round for successors: the job that each belongs to, and its position among that job's successors.
    successors: BTreeMap<JobId, (JobId, usize)>,
    /// The position of the first successor that was found for each job.
    first_found: BTreeMap<JobId, usize>,
    found: FoundQueues,
}

impl Lookup {
    /// Records the queue of a successor, unless an earlier successor of the same job is known.
    fn take_successor(&mut self, id: &JobId, queue: &[u8]) {
        if let Some(&(job, position)) = self.successors.get(id)
            && self.first_found.get(&job).is_none_or(|first| position < *first)
        {
            self.first_found.insert(job, position);
            self.found.queues.insert(job, queue.to_vec());
        }
    }

    /// Merges an answer. Returns true if it was the node's last one.
    fn take(&mut self, sender: NodeIndex, matches: &Matches) -> bool {
        for job in matches.jobs.iter().map(|found| &found.job) {
            let queue =
                if job.extras.get(ENDED).is_some() { job.extras.get(ENDED_IN) } else { Some(&*job.queue) };
            match queue {
                Some(queue) if !self.successors.is_empty() => {
                    self.take_successor(&job.id, dead_letter_source(&job.extras).unwrap_or(queue))
                }
                Some(queue) if self.open.remove(&job.id) => {
                    _ = self.found.queues.insert(job.id, queue.to_vec())
                }
                _ => {}
            }
        }
        let owed = self.owed.entry(sender).or_default();
        *owed = owed.saturating_sub(1);
        *owed == 0
    }
}

/// The page requests and lookups that are waiting for answers.
#[derive(Debug, Default)]
pub(crate) struct Pages {
    rounds: Gather<Round>,
}

impl Pages {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.rounds.next_deadline()
    }

    pub(crate) fn forget_node(&mut self, node: NodeIndex, now: UnixMillis) {
        self.rounds.forget_node(node, now);
    }

    /// Requests one page from each node in `request`. The reply omits nodes that do not answer in time.
    pub(crate) fn ask_pages(&mut self, local: &mut Local, request: &AskPages, out: &mut Effects) {
        let row = |(id, page): &(NodeId, PageRequest)| {
            Some((dashboard::responsive_index(local, id)?, page.clone()))
        };
        let requests: Vec<(NodeIndex, PageRequest)> = request.pages.iter().filter_map(row).collect();
        let asked =
            requests.iter().fold(NodeSet::EMPTY, |nodes, (node, _)| nodes.union(NodeSet::only(*node)));
        let answers = Answers { ticket: request.ticket, pages: Vec::new() };
        let id = self.begin(
            &mut local.store,
            Round::Pages(requests.iter().cloned().collect(), answers),
            asked,
            asked,
        );
        for (node, request) in requests {
            if node != NodeIndex::MYSELF {
                dashboard::ask_node(local, node, id, &request, out);
            } else if let Some(page) =
                dashboard::answer_page(local, node, id, &request, &BodyReads::default(), out)
            {
                self.page_arrived(local, node, id, page, out);
            }
        }
        if !asked.contains(NodeIndex::MYSELF) {
            self.node_is_done(local, NodeIndex::MYSELF, id, out);
        }
    }

    /// Asks the other nodes for the queues of these jobs.
    pub(crate) fn find_queues(
        &mut self,
        local: &mut Local,
        client: ClientId,
        ids: Vec<JobId>,
        out: &mut Effects,
    ) {
        let (open, owed, successors, first_found, found) = Default::default();
        self.look_up(local, Lookup { client, unasked: ids, open, owed, successors, first_found, found }, out);
    }

    /// Starts a lookup's next round, for up to `JOBS_AT_ONCE` of its jobs. If no node can be asked, the round takes
    /// all of them.
    fn look_up(&mut self, local: &mut Local, mut lookup: Lookup, out: &mut Effects) {
        let asked = local.nodes.query_recipients();
        let first = if asked.is_empty() { 0 } else { lookup.unasked.len().saturating_sub(JOBS_AT_ONCE) };
        let jobs: BTreeSet<JobId> = lookup.unasked.drain(first..).collect();
        lookup.owed = asked.iter().map(|node| (node, jobs.len())).collect();
        lookup.open.clone_from(&jobs);
        let id = self.begin(&mut local.store, Round::Lookup(lookup), local.nodes.members(), asked);
        for job in jobs {
            let search = Search { criteria: Criteria::finding(&job.text()), ..Search::default() };
            let request = PageRequest::Jobs { search, slot: 0 };
            asked.iter().for_each(|node| dashboard::ask_node(local, node, id, &request, out));
        }
        self.node_is_done(local, NodeIndex::MYSELF, id, out);
    }

    /// Starts a round for the successors of the jobs that the last round has not found. It asks only `asked`, the nodes
    /// that have answered that round.
    fn look_up_successors(
        &mut self,
        local: &mut Local,
        mut lookup: Lookup,
        asked: NodeSet,
        out: &mut Effects,
    ) {
        for job in &lookup.open {
            lookup
                .successors
                .extend(job.later_ids().enumerate().map(|(position, id)| (id, (*job, position))));
        }
        let ids: Vec<JobId> = lookup.successors.keys().copied().collect();
        for id in &ids {
            let letter =
                local.store.jobs.by_id(id).and_then(|job| dead_letter_source(local.store.jobs.extras(job)));
            if let Some(queue) = letter.or_else(|| local.store.queue_of(id)) {
                lookup.take_successor(id, queue);
            }
        }
        let pages = ids.chunks(dashboard::MAX_JOBS_PER_PAGE);
        lookup.owed = asked.iter().map(|node| (node, pages.len())).collect();
        let id = self.begin(&mut local.store, Round::Lookup(lookup), asked, asked);
        for request in pages.map(|ids| PageRequest::States(ids.to_vec())) {
            asked.iter().for_each(|node| dashboard::ask_node(local, node, id, &request, out));
        }
        self.node_is_done(local, NodeIndex::MYSELF, id, out);
    }

    fn begin(&mut self, store: &mut Store, round: Round, members: NodeSet, asked: NodeSet) -> u64 {
        let deadline = store.now + PAGE_TIMEOUT;
        store.agenda.work_by(deadline);
        self.rounds.begin(round, members, asked, deadline)
    }

    /// Handles PIECE, the page of a node of 0.13.0. It can be decoded only together with its request.
    pub(crate) fn piece_arrived(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: u64,
        piece: &Piece<'_>,
        out: &mut Effects,
    ) {
        let request = match self.rounds.merged_mut(id) {
            Some(Round::Pages(open, _)) => open.get(&sender).cloned(),
            // All requests of a lookup are answered with jobs, as this one is.
            Some(Round::Lookup(_)) => Some(PageRequest::States(Vec::new())),
            None => None,
        };
        if let Some(request) = request {
            self.page_arrived(local, sender, id, Answer::from_wire(request, piece.to_static()), out);
        }
    }

    /// Handles a page from another node (PAGE) or from this one.
    pub(crate) fn page_arrived(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: u64,
        answer: Answer,
        out: &mut Effects,
    ) {
        let gathered = match self.rounds.merged_mut(id) {
            // The page is late.
            None => return,
            Some(Round::Pages(open, answers)) => {
                if open.remove(&sender).is_some() {
                    answers.pages.push((local.nodes.id(sender), answer));
                }
                self.rounds.reply(id, sender, |_| ())
            }
            Some(Round::Lookup(lookup)) => {
                let is_last = lookup.take(sender, &answer.page.into_matches());
                if lookup.open.is_empty() {
                    self.rounds.close(id)
                } else {
                    self.rounds.postpone(id, local.store.now + PAGE_TIMEOUT);
                    is_last.then(|| self.rounds.reply(id, sender, |_| ())).flatten()
                }
            }
        };
        gathered.into_iter().for_each(|gathered| self.finish(local, gathered, out));
    }

    /// Counts a node as having answered without a page. Each round waits for this node too, so it needs this call.
    fn node_is_done(&mut self, local: &mut Local, node: NodeIndex, id: u64, out: &mut Effects) {
        if let Some(gathered) = self.rounds.reply(id, node, |_| ()) {
            self.finish(local, gathered, out);
        }
    }

    /// Finishes the rounds that have timed out.
    pub(crate) fn time_out_pages(&mut self, local: &mut Local, out: &mut Effects) {
        while let Some(gathered) = self.rounds.pop_overdue(local.store.now) {
            self.finish(local, gathered, out);
        }
    }

    /// Replies with the result of a round, or starts the next round of a lookup that has more jobs.
    fn finish(&mut self, local: &mut Local, gathered: Gathered<Round>, out: &mut Effects) {
        let (round, missing) = match gathered {
            Gathered::Complete(round) => (round, NodeSet::EMPTY),
            Gathered::Partial(round, missing) => (round, missing),
        };
        let mut lookup = match round {
            Round::Pages(_, answers) => return out.reply(ClientId::NOBODY, Reply::Pages(Box::new(answers))),
            Round::Lookup(lookup) => lookup,
        };
        if !missing.is_empty() {
            lookup.found.unresolved.extend(&lookup.open);
        }
        if !lookup.open.is_empty() && lookup.successors.is_empty() {
            return self.look_up_successors(
                local,
                lookup,
                local.nodes.query_recipients().without(missing),
                out,
            );
        }
        lookup.successors.clear();
        if lookup.unasked.is_empty() {
            out.reply(lookup.client, Reply::FoundQueues(Box::new(lookup.found)));
        } else {
            self.look_up(local, lookup, out);
        }
    }
}
