//! What all nodes know together: queues in numbers, and jobs in any state.
//!
//! Every node tells it a piece at a time (`engine/pieces.rs`), and here the pieces are put together. All who look at queues
//! within a moment get the same figures, so that many open pages cost no more than one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Shared;
use super::gather::NoAnswer;
use crate::acl::User;
use crate::types::{FoundJob, JobSearch, NodeId, Piece, QueueFigures, UnixMillis};

/// How long a node may take for a piece.
const PATIENCE: Duration = Duration::from_secs(1);
/// For how long figures of queues are good enough for the next one who asks.
const FRESH: Duration = Duration::from_millis(900);
/// Gathering figures takes at most this part of the time, however long it takes.
const SHARE: u32 = 20;

/// Who has told what they know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Sources {
    /// Nodes that have told all.
    pub(super) nodes: u64,
    /// Members that have not: they are away, slow, or of an older version.
    pub(super) silent: u64,
}

/// All queues of the cluster.
#[derive(Debug)]
pub(super) struct Queues {
    /// By name.
    pub(super) rows: Vec<QueueFigures>,
    /// Sums over all.
    pub(super) totals: QueueFigures,
    pub(super) sources: Sources,
    pub(super) now: UnixMillis,
}

impl Queues {
    /// Those that a user may see, with their sums.
    pub(super) fn seen_by(self: Arc<Queues>, user: &User) -> Arc<Queues> {
        if user.may_read(b"*") {
            return self;
        }
        let rows: Vec<QueueFigures> =
            self.rows.iter().filter(|row| user.may_read(&row.name)).cloned().collect();
        Arc::new(Queues { totals: totals_of(&rows), rows, sources: self.sources, now: self.now })
    }
}

fn totals_of<'a>(queues: impl IntoIterator<Item = &'a QueueFigures>) -> QueueFigures {
    let mut totals = QueueFigures::default();
    queues.into_iter().for_each(|queue| totals.add(queue));
    totals.len = totals.len.saturating_sub(totals.letters);
    totals
}

/// Figures that were gathered lately.
pub(super) struct Gathered {
    queues: Arc<Queues>,
    good_until: Instant,
}

/// Some of the jobs that were looked for.
#[derive(Debug)]
pub(super) struct Jobs {
    /// How many there are in all.
    pub(super) matches: u64,
    /// The first ones.
    pub(super) jobs: Vec<FoundJob<'static>>,
    pub(super) sources: Sources,
    pub(super) now: UnixMillis,
}

impl Shared {
    /// All queues of the cluster.
    pub(super) fn cluster_queues(&self) -> Result<Arc<Queues>, NoAnswer> {
        // Whoever comes meanwhile waits for the same figures.
        let mut gathered = self.gathered.lock();
        if let Some(known) = gathered.as_ref().filter(|known| known.good_until > Instant::now()) {
            return Ok(Arc::clone(&known.queues));
        }
        let begin = Instant::now();
        let mut queues: BTreeMap<Box<[u8]>, QueueFigures> = BTreeMap::new();
        let (sources, now) = self.go_through(&mut None, |_, piece, _| {
            for queue in piece.queues {
                match queues.get_mut(&queue.name) {
                    Some(known) => known.add(&queue),
                    None => drop(queues.insert(queue.name.clone(), queue)),
                }
            }
        })?;
        let totals = totals_of(queues.values());
        let rows = queues.into_values().filter(|queue| !only_keeps_letters(queue)).collect();
        let queues = Arc::new(Queues { rows, totals, sources, now });
        let good_until = Instant::now() + FRESH.max(begin.elapsed() * SHARE);
        *gathered = Some(Gathered { queues: Arc::clone(&queues), good_until });
        Ok(queues)
    }

    /// Something was changed that whoever looks next must see.
    pub(super) fn forget_figures(&self) {
        *self.gathered.lock() = None;
    }

    /// The first of the jobs that are looked for, in all nodes.
    pub(super) fn cluster_jobs(&self, search: JobSearch<'static>) -> Result<Jobs, NoAnswer> {
        let most = search.most as usize;
        let (mut jobs, mut matches) = (Vec::new(), 0);
        let (sources, now) = self.go_through(&mut Some(search), |_, piece, search| {
            matches += piece.matches;
            jobs.extend(piece.jobs);
            let search = search.as_mut().expect("it stays");
            jobs.sort_unstable_by_key(FoundJob::place);
            if search.latest_first {
                jobs.reverse();
            }
            let mut seen = BTreeSet::new();
            jobs.retain(|found| seen.insert(found.job.id));
            if jobs.len() >= most {
                jobs.truncate(most);
                // Nobody need tell of those that would come behind these.
                search.before = jobs.last().map(FoundJob::place).or(search.before);
            }
        })?;
        Ok(Jobs { matches, jobs, sources, now })
    }

    /// What each node knows of one job.
    pub(super) fn everywhere(
        &self,
        id: &[u8],
    ) -> Result<(Vec<(NodeId, FoundJob<'static>)>, UnixMillis), NoAnswer> {
        let search = JobSearch { text: id.to_vec().into(), most: 1, ..JobSearch::default() };
        let mut found = Vec::new();
        let (_, now) = self.go_through(&mut Some(search), |node, piece, _| {
            found.extend(piece.jobs.into_iter().map(|job| (node, job)));
        })?;
        Ok((found, now))
    }

    /// Has all nodes tell everything that is asked for, each piece by piece and all at the same time.
    fn go_through(
        &self,
        search: &mut Option<JobSearch<'static>>,
        mut take: impl FnMut(NodeId, Piece<'static>, &mut Option<JobSearch<'static>>),
    ) -> Result<(Sources, UnixMillis), NoAnswer> {
        let ((nodes, silent), now) = self.ask_loaded(|server| (server.engine.nodes_to_ask(), server.now))?;
        let mut sources = Sources { nodes: 0, silent };
        let mut open: Vec<(NodeId, u64)> = nodes.into_iter().map(|node| (node, 0)).collect();
        while !open.is_empty() {
            let (asked, wanted) = (open.clone(), search.clone());
            let answers = self.ask(move |server| {
                let ask = |(node, cursor)| server.ask_piece(node, cursor, wanted.clone());
                asked.into_iter().map(ask).collect::<Vec<_>>()
            })?;
            let until = Instant::now() + PATIENCE;
            let mut unfinished = Vec::new();
            for ((node, _), answer) in open.into_iter().zip(answers) {
                let Ok(piece) = answer.recv_timeout(until.saturating_duration_since(Instant::now())) else {
                    sources.silent += 1;
                    continue;
                };
                if piece.next == 0 {
                    sources.nodes += 1
                } else {
                    unfinished.push((node, piece.next))
                }
                take(node, piece, search);
            }
            open = unfinished;
        }
        Ok((sources, now))
    }
}

/// Whether a queue only keeps dead letters. They are shown with the queue that they come from.
fn only_keeps_letters(queue: &QueueFigures) -> bool {
    let is_meant_for_them = queue.letters > 0 || queue.name.ends_with(b".dead");
    let has_others = queue.len > queue.letters || queue.dead + queue.delayed + queue.retrying > 0;
    is_meant_for_them && !has_others && queue.in_flight + queue.blocked == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_that_only_keep_dead_letters_are_no_queues_of_their_own() {
        let queue = |name: &[u8], len, letters| QueueFigures {
            name: name.into(),
            len,
            letters,
            ..Default::default()
        };
        assert!(only_keeps_letters(&queue(b"a.dead", 3, 3)) && only_keeps_letters(&queue(b"graves", 3, 3)));
        assert!(only_keeps_letters(&queue(b"a.dead", 0, 0)), "they were sent back");
        assert!(!only_keeps_letters(&queue(b"a", 0, 0)) && !only_keeps_letters(&queue(b"a", 3, 2)));
        assert!(
            !only_keeps_letters(&QueueFigures { blocked: 1, ..queue(b"a.dead", 3, 3) }),
            "a worker looks at them"
        );
    }
}
