//! An index of the *steps* of workflows: the jobs that have members, and those members.
//!
//! No job knows which jobs wait for it. So this scans the dead letters or the delayed jobs for those with members, looks
//! up what has become of the members, and links both ways. All users share the index, so its readers check permissions.

use std::collections::{BTreeSet, HashMap};
use std::ops::Index;
use std::rc::Rc;

use super::cluster::{Cache, Sources};
use super::members::{Member, Status, look_up, members_of};
use crate::engine::JobStates;
use crate::net::http::App;
use crate::net::http::caller::{queue_of, source_queue_of};
use crate::net::http::mailbox::Unavailable;
use crate::types::criteria::Criteria;
use crate::types::extras::{DEAD_LETTER, ENDED, REDRIVEN};
use crate::types::failure::{self, LastFailure};
use crate::types::search::Search;
use crate::types::{FoundJob, JobId, after, callback};

/// An index is cached for this multiple of the time that it took to build.
const CACHE_FACTOR: u32 = 4;
/// The most members of all jobs in an index of dead letters, and in one of delayed jobs, which only a job's page needs.
const MAX_DEAD_MEMBERS: usize = 200_000;
const MAX_DELAYED_MEMBERS: usize = 50_000;
/// Up to this many jobs are all fetched. Among more, only callbacks are found, because no search selects by AFTER.
const MAX_UNFILTERED_JOBS: u64 = 1000;
/// How many members are looked up together. This bounds the memory for their states.
const MEMBERS_PER_LOOKUP: usize = 5000;

/// The jobs whose members an index has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Also the redriven callbacks, which wait for as long as a member is an earlier dead letter.
    Dead,
    Delayed,
}

/// What many steps have in common.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Kind {
    /// For a dead letter, the queue that it came from. `*` if the queue is not known.
    pub(super) queue: Vec<u8>,
    /// The pattern of a dead letter's error. `None` for any other job.
    pub(super) pattern: Option<Vec<u8>>,
}

/// A job under its latest ID. Steps refer to each other by their positions in the index.
pub(super) struct Step {
    pub(super) id: JobId,
    /// A position in [`Steps::kinds`].
    pub(super) kind: usize,
    pub(super) status: Status,
    /// Whether it is a callback that was dead-lettered because a member had failed, and all its members are known.
    pub(super) is_consequence: bool,
    /// Whether it is an unfinished job that a redrive has made.
    pub(super) is_redriven: bool,
    pub(super) members: Vec<usize>,
    /// The steps that have this one as a member.
    pub(super) dependents: Vec<usize>,
}

#[derive(Default)]
pub(super) struct Steps {
    steps: Vec<Step>,
    positions: HashMap<JobId, usize>,
    kinds: Vec<Kind>,
    kind_positions: HashMap<Kind, usize>,
    /// Whether jobs were left out, because they have too many members in all.
    pub(super) is_truncated: bool,
}

impl Index<usize> for Steps {
    type Output = Step;

    fn index(&self, at: usize) -> &Step {
        &self.steps[at]
    }
}

impl Steps {
    pub(super) fn positions(&self) -> std::ops::Range<usize> {
        0..self.steps.len()
    }

    pub(super) fn position(&self, id: &JobId) -> Option<usize> {
        self.positions.get(id).copied()
    }

    pub(super) fn kinds(&self) -> &[Kind] {
        &self.kinds
    }

    pub(super) fn queue(&self, at: usize) -> &[u8] {
        &self.kinds[self.steps[at].kind].queue
    }

    /// Returns the position of a job, and adds the job if it is new. `found` is `None` if no node knows it.
    fn add(&mut self, id: JobId, found: Option<&FoundJob<'_>>) -> usize {
        if let Some(at) = self.position(&id) {
            return at;
        }
        let kind = found.map_or_else(|| Kind { queue: b"*".to_vec(), pattern: None }, kind_of);
        let kind = *self.kind_positions.entry(kind).or_insert_with_key(|kind| {
            self.kinds.push(kind.clone());
            self.kinds.len() - 1
        });
        let (status, at) = (found.map_or(Status::Unknown, Status::of), self.steps.len());
        let (members, dependents) = (Vec::new(), Vec::new());
        let is_redriven = status == Status::Pending && found.is_some_and(is_redriven);
        self.steps.push(Step { id, kind, status, is_consequence: false, is_redriven, members, dependents });
        self.positions.insert(id, at);
        at
    }

    /// Adds a job with members. `is_whole` says whether `members` are all that it has.
    fn add_dependent(&mut self, found: &FoundJob<'_>, members: &[Member], is_whole: bool) -> MemberList {
        let at = self.add(found.job.id, Some(found));
        let last = LastFailure::of(&found.job.extras);
        self.steps[at].is_consequence =
            is_whole && last.is_some_and(|last| callback::blames_member(last.line));
        MemberList { of: at, ids: members.iter().map(|member| member.id).collect() }
    }

    /// Links a step with its members. `latest` has the position of each original ID.
    fn link(&mut self, list: &MemberList, latest: &HashMap<JobId, usize>) {
        let members: BTreeSet<usize> = list.ids.iter().filter_map(|id| latest.get(id).copied()).collect();
        members.iter().for_each(|member| self.steps[*member].dependents.push(list.of));
        self.steps[list.of].members = members.into_iter().collect();
    }
}

/// The original IDs of the members of the step at the position `of`.
struct MemberList {
    of: usize,
    ids: Vec<JobId>,
}

fn is_redriven(found: &FoundJob<'_>) -> bool {
    found.job.extras.get(REDRIVEN).is_some()
}

fn kind_of(found: &FoundJob<'_>) -> Kind {
    let extras = &found.job.extras;
    if extras.get(ENDED).is_some() {
        return Kind { queue: queue_of(found).unwrap_or(b"*").to_vec(), pattern: None };
    }
    let is_dead = extras.get(DEAD_LETTER).is_some() && Status::of(found) == Status::Failed;
    let pattern = || LastFailure::of(extras).map(|last| failure::pattern(last.line)).unwrap_or_default();
    Kind { queue: source_queue_of(found).to_vec(), pattern: is_dead.then(pattern) }
}

/// Returns the search for the callbacks in a scope.
pub(super) fn callbacks(scope: Scope) -> Search {
    let mut states = JobStates::default();
    if scope == Scope::Delayed {
        states.insert(b"delayed");
    }
    let criteria = Criteria::finding(callback::START);
    Search { dead: scope == Scope::Dead, states: states.bits(), criteria, ..Search::default() }
}

#[derive(Default)]
pub(in crate::net::http) struct Caches {
    dead: Cache<Steps>,
    delayed: Cache<Steps>,
}

impl Caches {
    pub(super) async fn invalidate(&self) {
        self.dead.invalidate().await;
        self.delayed.invalidate().await;
    }
}

impl App {
    /// Returns the index of a scope, from the cache if it is recent.
    pub(super) async fn cluster_steps(&self, scope: Scope) -> Result<Rc<Steps>, Unavailable> {
        let totals = &self.cluster_queues().await?.totals;
        let (cache, jobs) = match scope {
            Scope::Dead => (&self.step_caches.dead, totals.dead),
            Scope::Delayed => (&self.step_caches.delayed, totals.delayed),
        };
        let mut search = callbacks(scope);
        if jobs <= MAX_UNFILTERED_JOBS {
            search.criteria = Criteria::default();
        }
        let unfinished = (scope == Scope::Dead).then(|| Search { dead: false, ..callbacks(scope) });
        let searches = Vec::from_iter([search].into_iter().chain(unfinished));
        cache.get_or_scan(CACHE_FACTOR, self.scan_steps(&searches)).await
    }

    /// Builds the index of the jobs that the first search finds, and of the redriven jobs that the others find.
    pub(super) async fn scan_steps(&self, searches: &[Search]) -> Result<(Steps, Sources), Unavailable> {
        let mut capacity = if searches[0].dead { MAX_DEAD_MEMBERS } else { MAX_DELAYED_MEMBERS };
        let (mut steps, mut lists, mut wide) = (Steps::default(), Vec::new(), Vec::new());
        let mut take = |found: &FoundJob<'_>| {
            let Some((members, is_cut)) = members_of(found) else { return true };
            if is_cut {
                wide.push(found.job.id);
            } else {
                lists.push(steps.add_dependent(found, &members, true));
            }
            // A list of jobs has only the first members of a wide batch. Fetching the rest takes another request.
            capacity =
                capacity.saturating_sub(if is_cut { after::MAX_SHOWN_MEMBERS } else { members.len().max(1) });
            capacity > 0
        };
        let (_, sources) = self.scan_matches(searches[0].clone(), &mut take).await?;
        for search in &searches[1..] {
            let mut seen = 0..MAX_DELAYED_MEMBERS;
            self.scan_matches(search.clone(), |found| {
                seen.next().is_some() && (!is_redriven(found) || take(found))
            })
            .await?;
        }
        for id in wide {
            let replicas = self.replicas(Criteria::containing(&id.text()), |_| true).await?;
            let Some((found, (members, is_cut))) =
                replicas.best().and_then(|job| Some((job, members_of(job)?)))
            else {
                continue;
            };
            lists.push(steps.add_dependent(found, &members, !is_cut));
            capacity = capacity.saturating_sub(members.len().saturating_sub(after::MAX_SHOWN_MEMBERS));
            if capacity == 0 {
                break;
            }
        }
        steps.is_truncated = capacity == 0;
        self.add_members(&mut steps, &lists).await?;
        Ok((steps, sources))
    }

    async fn add_members(&self, steps: &mut Steps, lists: &[MemberList]) -> Result<(), Unavailable> {
        let mut ids: Vec<JobId> = lists.iter().flat_map(|list| &list.ids).copied().collect();
        ids.sort_unstable();
        ids.dedup();
        let mut latest = HashMap::new();
        for ids in ids.chunks(MEMBERS_PER_LOOKUP) {
            let mut members: Vec<Member> = ids.iter().copied().map(Member::new).collect();
            look_up(&mut members, |_| true, self).await?;
            for member in members {
                latest.insert(member.id, steps.add(member.latest_id(), member.latest.as_ref()));
            }
        }
        lists.iter().for_each(|list| steps.link(list, &latest));
        Ok(())
    }
}
