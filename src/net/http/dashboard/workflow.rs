//! The workflow around one job, as a small graph for the job's page.
//!
//! A *node* is a job, or a *fold*: the count of a wide batch's other jobs with one status. An edge leads from a member
//! to the job that waits for it. A job that has ended no longer has its list of members, so no edge leads to it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde_json::{Value, json};

use super::consequences::Consequences;
use super::jobs::{id_of, unknown_job};
use super::json;
use super::members::{Member, Status, describe, look_up, look_up_with_successors, members_of};
use super::steps::{Scope, Steps};
use crate::net::http::App;
use crate::net::http::caller::{Caller, queue_of, source_queue_of};
use crate::net::http::request::Request;
use crate::net::http::response::Response;
use crate::types::JobId;
use crate::types::criteria::Criteria;

/// How many levels of steps are drawn before the job, and how many after it.
const LEVELS: usize = 3;
/// Once the graph has this many nodes, it gets no further batch. Later steps may use half of them.
const MAX_NODES: usize = 24;
/// A batch of more jobs than this is wide.
const MAX_UNFOLDED: usize = 4;
/// How many failed or unfinished jobs of a wide batch are drawn.
const SHOWN_OF_WIDE: usize = 2;
/// How many causes the page of a blocked step names.
const CAUSES_SHOWN: usize = 3;

/// A job of a batch, or one of the jobs that wait for the same member.
struct Neighbour {
    id: JobId,
    status: Status,
    queue: Option<Vec<u8>>,
    /// `None` if it has yet to be looked up.
    member: Option<Member>,
}

struct Graph<'a> {
    caller: &'a Caller,
    app: &'a App,
    /// The first is the job itself.
    nodes: Vec<Value>,
    positions: BTreeMap<JobId, usize>,
    edges: BTreeSet<(usize, usize)>,
    /// Whether some steps are neither drawn nor counted.
    is_truncated: bool,
}

/// Returns the graph. For a dead letter, `later` counts the steps that wait for it, and `causes` has the dead letters
/// that it waits for.
pub(super) async fn around_job(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    if app.has_older_member().await? {
        return Err(Response::text(400, "a node of the cluster is too old to report on workflows\n"));
    }
    let job = look_up_one(id_of(request)?, caller, app).await?;
    let id = job.latest.as_ref().ok_or_else(unknown_job)?.job.id;
    // Finding later steps is a scan of jobs.
    let [dead, delayed] = if caller.check_command("jscan").is_ok() {
        [app.cluster_steps(Scope::Dead).await?, app.cluster_steps(Scope::Delayed).await?]
    } else {
        Default::default()
    };
    let (nodes, positions) = (vec![describe(&job, caller, app).await?], BTreeMap::from([(id, 0)]));
    let mut graph = Graph { caller, app, nodes, positions, edges: BTreeSet::new(), is_truncated: false };
    graph.add_later_steps(id, [&dead, &delayed]).await?;
    graph.add_earlier_steps(id).await?;
    let consequences = Consequences::new(&dead, caller);
    let at = dead.position(&id).filter(|at| consequences.is_dead(*at));
    let plan = consequences.plan(Vec::from_iter(at.filter(|at| !consequences.is_blocked(*at))));
    let mut causes = Vec::new();
    for cause in at.map(|at| consequences.causes_of(at, CAUSES_SHOWN)).unwrap_or_default() {
        causes.push(describe(&look_up_one(dead[cause].id, caller, app).await?, caller, app).await?);
    }
    Ok(json!({
        "nodes": graph.nodes,
        "edges": graph.edges,
        "truncated": graph.is_truncated,
        "may_lack_later": dead.is_truncated || delayed.is_truncated,
        "later": { "waiting": plan.waiting.len(), "resumed": plan.resumed.len(), "held": plan.held },
        "is_stranded": at.is_some_and(|at| consequences.is_stranded(at)),
        "causes": causes,
    }))
}

async fn look_up_one(id: JobId, caller: &Caller, app: &App) -> Result<Member, Response> {
    let mut members = [Member::new(id)];
    look_up(&mut members, |found| caller.sees(found), app).await?;
    let [member] = members;
    Ok(member)
}

impl Graph<'_> {
    /// Adds the jobs that wait for `job`, and those that wait for them.
    async fn add_later_steps(&mut self, job: JobId, indexes: [&Steps; 2]) -> Result<(), Response> {
        let mut open = VecDeque::from([(job, LEVELS)]);
        while let Some((id, levels)) = open.pop_front() {
            let mut later = Vec::new();
            for steps in indexes {
                let dependents = steps.position(&id).map_or(&[][..], |at| &steps[at].dependents);
                let visible = dependents.iter().filter(|at| self.caller.user.may_read(steps.queue(**at)));
                later.extend(visible.map(|&at| Neighbour {
                    id: steps[at].id,
                    status: steps[at].status,
                    queue: Some(steps.queue(at).to_vec()),
                    member: None,
                }));
            }
            // A redriven step can be in both indexes.
            let mut seen = BTreeSet::new();
            later.retain(|job| seen.insert(job.id));
            let may_grow = levels > 0 && self.nodes.len() < MAX_NODES / 2;
            let (from, (nodes, added)) = (self.positions[&id], self.add_neighbours(later, may_grow).await?);
            self.edges.extend(nodes.into_iter().map(|to| (from, to)));
            open.extend(added.into_iter().map(|id| (id, levels - 1)));
        }
        Ok(())
    }

    /// Adds the members of `job` and their members, and the direct members of the later steps.
    async fn add_earlier_steps(&mut self, job: JobId) -> Result<(), Response> {
        let later = self.positions.keys().filter(|id| **id != job).map(|id| (*id, 1));
        let mut open: VecDeque<_> = [(job, LEVELS)].into_iter().chain(later).collect();
        while let Some((id, levels)) = open.pop_front() {
            let (to, caller) = (self.positions[&id], self.caller);
            if self.nodes[to]["has_members"] != true {
                continue;
            }
            let replicas =
                self.app.replicas(Criteria::containing(&id.text()), |found| caller.sees(found)).await?;
            let Some((mut members, is_cut)) = replicas.best().and_then(members_of) else { continue };
            self.is_truncated |= is_cut;
            look_up_with_successors(&mut members, |found| caller.sees(found), self.app).await?;
            let may_grow = levels > 0 && self.nodes.len() < MAX_NODES;
            let (nodes, added) =
                self.add_neighbours(members.into_iter().map(neighbour).collect(), may_grow).await?;
            // A fold leads to the list of these members.
            for from in &nodes {
                self.nodes[*from]["member_of"] = id.to_string().into();
            }
            self.edges.extend(nodes.into_iter().map(|from| (from, to)));
            open.extend(added.into_iter().map(|id| (id, levels - 1)));
        }
        Ok(())
    }

    /// Returns the nodes that stand for `jobs`, and the jobs that have got a new node. Adds none unless `may_grow`.
    async fn add_neighbours(
        &mut self,
        mut jobs: Vec<Neighbour>,
        may_grow: bool,
    ) -> Result<(Vec<usize>, Vec<JobId>), Response> {
        let is_wide = jobs.len() > MAX_UNFOLDED;
        let mut nodes = Vec::from_iter(jobs.iter().filter_map(|job| self.positions.get(&job.id).copied()));
        jobs.retain(|job| !self.positions.contains_key(&job.id));
        if !may_grow {
            self.is_truncated |= !jobs.is_empty();
            return Ok((nodes, Vec::new()));
        }
        jobs.sort_by(|a, b| (a.status, &a.queue, a.id).cmp(&(b.status, &b.queue, b.id)));
        let open_jobs = jobs.iter().take_while(|job| job.status < Status::Succeeded);
        let folded = jobs.split_off(if is_wide { open_jobs.take(SHOWN_OF_WIDE).count() } else { jobs.len() });
        let mut added = Vec::new();
        for job in jobs {
            let member = match job.member {
                Some(member) => member,
                None => look_up_one(job.id, self.caller, self.app).await?,
            };
            self.positions.insert(job.id, self.nodes.len());
            nodes.push(self.nodes.len());
            self.nodes.push(describe(&member, self.caller, self.app).await?);
            added.push(job.id);
        }
        for jobs in folded.chunk_by(|a, b| a.status == b.status) {
            nodes.push(self.nodes.len());
            self.nodes.push(fold(jobs));
        }
        Ok((nodes, added))
    }
}

fn neighbour(member: Member) -> Neighbour {
    let known = member.latest.as_ref().and_then(|found| match source_queue_of(found) {
        [] => queue_of(found),
        queue => Some(queue),
    });
    let queue = known.or(member.queue.as_ref().map(String::as_bytes)).map(Vec::from);
    Neighbour { id: member.latest_id(), status: member.status(), queue, member: Some(member) }
}

/// Describes jobs that have the same status. It names their queue if they have only one.
fn fold(jobs: &[Neighbour]) -> Value {
    let first = &jobs[0];
    let queue = first.queue.as_deref().filter(|_| jobs.iter().all(|job| job.queue == first.queue));
    let state = match first.status {
        Status::Failed => "failed",
        Status::Retrying => "retrying",
        Status::Pending => "unfinished",
        Status::Succeeded => "acknowledged",
        Status::Cancelled => "cancelled",
        Status::Unknown => "unknown",
    };
    let has_failed = first.status == Status::Failed;
    json!({ "count": jobs.len(), "queue": queue.map(json::bytes), "state": state, "has_failed": has_failed })
}
