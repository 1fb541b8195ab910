//! The reference model. It reads the history of a run and reports what the documented behaviour cannot explain.
//!
//! Every added job has a unique body, which its descendants share; together they are a *family*. Each job of a family
//! needs an origin (`origins.rs`) and an end (`ends.rs`) that follow from requests and replies. Where a guarantee
//! depends on the absence of a fault, the fault schedule decides, and only faults at the nodes concerned count. Routine
//! operations do not count as faults. The model never uses the engine's own account of why a job ended.
//!
//! The *census* records which nodes stored each job at each time, and the *timeline* lists the faults and routine
//! operations. The model cannot know exactly when a command took effect at each node, so it reasons about what *may* and
//! what *must* have happened. Times are simulated microseconds, and `u64::MAX` means never.
//!
//! Text in quotation marks in the model's comments quotes the manual in `docs/`.

mod admission;
mod attempts;
mod barriers;
mod dead_letters;
mod declarations;
mod deliveries;
mod dependencies;
mod ends;
mod families;
pub(super) mod filters;
mod flow;
mod losses;
mod origins;
mod policy;
mod progress;
mod reachability;
mod replicas;
mod returns;
mod tasks;
mod timed_pauses;

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;

use super::disruption::{ALL_NODES, Timeline};
use super::history::{Call, History, Job, Reply, is_id};
use super::{MS, Violation};
use families::{Family, Source};
use filters::passes;
use origins::Entry;
use policy::Policies;

/// How far the clocks of the nodes and of the model may differ, rounding included.
const SKEW: u64 = 50 * MS;

/// One job in a reply to GETJOB.
#[derive(Clone, Copy, Debug)]
struct Delivery<'a> {
    call: &'a Call,
    /// The index of `call` in the history. The worker's follow-ups refer to it in `Call::after`.
    number: usize,
    at: u64,
    token: Option<i64>,
}

/// A job, and what the history says about it.
struct Tracked<'a> {
    job: &'a Job,
    /// Its index in `Model::jobs`.
    index: usize,
    /// The index of its family in `Model::families`.
    family: usize,
    /// The calls that name its ID, in order.
    calls: Vec<&'a Call>,
    /// All deliveries, including those whose reply was lost in a crash.
    deliveries: Vec<Delivery<'a>>,
    /// The ways in which it may have come into its queue.
    origins: Vec<Entry>,
    /// Another job has the same ID: both sides of a partition added the successor of one job.
    has_twin: bool,
    /// The indexes of the jobs that a batch may reach from this one: in one step, and from its members in any number.
    next_in_batch: OnceCell<Vec<usize>>,
    descendants: OnceCell<Vec<usize>>,
}

impl<'a> std::ops::Deref for Tracked<'a> {
    type Target = Job;

    fn deref(&self) -> &Job {
        self.job
    }
}

impl<'a> Tracked<'a> {
    /// The calls with one of these names that may have had an effect.
    fn effective(&self, names: &'static [&str]) -> impl Iterator<Item = &'a Call> {
        self.calls.iter().copied().filter(|call| names.contains(&call.name()) && call.may_have_run())
    }

    fn was_queued(&self) -> bool {
        self.samples.iter().any(|sample| sample.queued != 0) || !self.deliveries.is_empty()
    }
}

struct Model<'a> {
    history: &'a History,
    timeline: &'a Timeline,
    policies: Policies<'a>,
    families: Vec<Family<'a>>,
    jobs: Vec<Tracked<'a>>,
    violations: RefCell<Vec<Violation>>,
}

/// Runs all checks. Returns the violations, and how many jobs ended in each way.
pub fn check(history: &History) -> (Vec<Violation>, BTreeMap<&'static str, u64>) {
    let mut model = Model {
        history,
        timeline: &history.timeline,
        policies: Policies::of(history),
        families: families::of(history),
        jobs: Vec::new(),
        violations: RefCell::default(),
    };
    model.track_jobs();
    model.find_origins();
    let ends = model.check_ends();
    model.check_origins();
    model.check_admission();
    model.check_deliveries();
    model.check_replicas();
    model.check_flow();
    model.check_returns();
    model.check_barriers();
    model.check_dependencies();
    model.check_failure_lists();
    model.check_progress();
    model.check_tasks();
    model.check_declarations();
    (model.violations.into_inner(), ends)
}

impl<'a> Model<'a> {
    /// Assigns each job to its family, and attaches to it the calls that name it and its deliveries.
    fn track_jobs(&mut self) {
        let mut by_id: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for job in &self.history.jobs {
            let Some(family) = families::join(self.history, &mut self.families, job, self.jobs.len()) else {
                self.report("job-invented", job.born(), &job.body, format!("nobody added {}", job.id));
                continue;
            };
            let index = self.jobs.len();
            by_id.entry(&job.id).or_default().push(index);
            let (calls, deliveries, origins, next_in_batch, descendants) = Default::default();
            self.jobs.push(Tracked {
                job,
                index,
                family,
                calls,
                deliveries,
                origins,
                has_twin: false,
                next_in_batch,
                descendants,
            });
        }
        by_id.values().filter(|jobs| jobs.len() > 1).for_each(|jobs| self.check_shared_id(jobs));
        for (number, call) in self.history.calls.iter().enumerate() {
            // A command does not act on the jobs of its AFTER.
            let own_words = call.words.iter().take_while(|word| *word != "AFTER");
            for index in
                own_words.filter(|word| is_id(word)).filter_map(|id| by_id.get(id.as_str())).flatten()
            {
                // A call that finished before this job was requested referred to another job with the same ID.
                if self.jobs[*index].has_twin || call.finished >= self.family(&self.jobs[*index]).sent {
                    self.jobs[*index].calls.push(call);
                }
            }
            let Some((at, reply)) = call.result.as_ref().filter(|_| call.name() == "GETJOB") else {
                continue;
            };
            for row in reply.items() {
                let [queue, id, body] = [0, 1, 2].map(|index| row.text_at(index).unwrap_or_default());
                let mut known = by_id.get(id).into_iter().flatten();
                match known.find(|index| self.jobs[**index].body == body && self.jobs[**index].queue == queue)
                {
                    Some(index) => self.jobs[*index].deliveries.push(Delivery {
                        call,
                        number,
                        at: *at,
                        token: row.token(),
                    }),
                    // The census misses only what a process held for less than one event before it crashed.
                    None if self.timeline.has_fault(1 << call.node, *at, *at) => {}
                    // "After `NOREPL`, a keyed job stays". A CANCEL KEY that waited behind it ends it in the step of its delivery.
                    None if self.effective("CANCEL").any(|call| {
                        (call.word(1), call.word(2)) == ("KEY", queue)
                            && call.result == Some((*at, Reply::Int(1)))
                    }) => {}
                    None => self.report("job-invented", *at, body, format!("no node stored {id} in {queue}")),
                }
            }
        }
        self.jobs.iter_mut().for_each(|job| job.deliveries.sort_by_key(|delivery| delivery.at));
    }

    /// Checks jobs that share an ID. Only the successors of one job may, because their ID derives from that job's:
    /// those of THEN, and dead letters or moved jobs whose queues differ because a policy change "takes effect only on
    /// the side where you make it".
    fn check_shared_id(&mut self, jobs: &[usize]) {
        let (first, second) = (&self.jobs[jobs[0]], &self.jobs[jobs[1]]);
        // "Each side acts on the policy that it knows", and the node that is cut off may be the one that changes it.
        let is_unsettled = |queue: &String| self.dead_queues(queue, first.born(), second.born()).len() > 1;
        let nodes = if first.dead_from.as_ref().is_some_and(is_unsettled) {
            ALL_NODES
        } else {
            first.holders(u64::MAX) | second.holders(u64::MAX)
        };
        // The two sides of a fault have put the same successor into different queues.
        let are_split = jobs.iter().all(|index| self.jobs[*index].family == first.family)
            && first.queue != second.queue
            && self.timeline.has_fault(nodes, first.born(), second.born());
        let predecessor = |index: &usize| {
            let family = self.family(&self.jobs[*index]);
            (family.source == Source::Chain).then(|| family.call().word(1))
        };
        if are_split
            || jobs.iter().all(|index| predecessor(index).is_some_and(|id| Some(id) == predecessor(&jobs[0])))
        {
            return jobs.iter().for_each(|index| self.jobs[*index].has_twin = true);
        }
        let text = format!("{} was the ID of {} before", second.id, first.body);
        self.report("id-reused", second.born(), &second.body, text);
    }

    /// Records a violation, at most once per rule and family.
    fn report(&self, kind: &'static str, at: u64, body: &str, text: String) {
        let mut violations = self.violations.borrow_mut();
        let body = Some(body.to_owned()).filter(|body| !body.is_empty());
        if !violations.iter().any(|known| known.kind == kind && known.body == body) {
            violations.push(Violation { kind, at, body, text });
        }
    }

    fn family(&self, job: &Tracked<'_>) -> &Family<'a> {
        &self.families[job.family]
    }

    /// The policies of the node that has admitted a family's first job, if it is known which node that was.
    fn policies_at_admission(&self, family: &Family<'a>) -> Policies<'a> {
        match family.source {
            Source::Single | Source::Batch(_) => self.policies.at(family.call().node),
            Source::Chain | Source::Schedule => self.policies.clone(),
        }
    }

    /// Returns the jobs of the family with this index.
    fn members(&self, family: usize) -> impl Iterator<Item = &Tracked<'a>> {
        self.families[family].jobs.iter().map(|index| &self.jobs[*index])
    }

    /// The calls with this name that may have had an effect.
    fn effective(&self, name: &'static str) -> impl Iterator<Item = &'a Call> + use<'a> {
        self.history.calls.iter().filter(move |call| call.name() == name && call.may_have_run())
    }

    /// Returns the time by which a call has taken effect on all nodes.
    fn settled(&self, call: &Call) -> u64 {
        self.timeline.settled(call.finished.min(self.history.end))
    }
}

/// Whether `name`, a queue name or a prefix with `*`, matches the queue.
pub(super) fn matches(name: &str, queue: &str) -> bool {
    name.strip_suffix('*').map_or(name == queue, |prefix| queue.starts_with(prefix))
}

/// Like `matches`, for fetching and binding. A derived queue (`.dead`, `.check`) matches only a pattern that extends
/// into its suffix.
fn names(name: &str, queue: &str) -> bool {
    let base = queue.strip_suffix(".dead").or(queue.strip_suffix(".check"));
    matches(name, queue) && base.is_none_or(|base| name.len() > base.len() + 2)
}
