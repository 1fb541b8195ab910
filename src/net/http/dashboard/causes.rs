//! The failure groups as the dashboard lists them: causes first, each with the later steps that wait for it.
//!
//! A blocked step (`consequences.rs`) is taken out of its own group, and counted under the groups of its causes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::rc::Rc;

use serde_json::{Value, json};

use super::consequences::Consequences;
use super::failures::{self, Failures, Group};
use super::steps::{Scope, Steps};
use super::{json, partitions};
use crate::engine::JobStates;
use crate::net::http::App;
use crate::net::http::caller::{Caller, source_queue_of};
use crate::net::http::request::Request;
use crate::net::http::response::Response;
use crate::types::criteria::{Criteria, MAX_SEARCH_TEXT};
use crate::types::failure::LastFailure;
use crate::types::search::Search;
use crate::types::text_search::Needle;
use crate::types::{FoundJob, QueueFigures, callback, failure};

/// The default and the largest number of groups in a response.
const GROUPS_SHOWN: usize = 100;
const MAX_GROUPS_SHOWN: usize = 1000;
/// How many queues with failed jobs the overview names.
const FAILING_SHOWN: usize = 6;
/// How many queues of its later steps a group names.
const LATER_QUEUES_SHOWN: usize = 4;
/// Bounds the work for one response, which visits the members of a step once for each group that the step waits for.
const MAX_VISITED_MEMBERS: usize = 500_000;
/// A search looks at the errors of so many dead letters that have its text anywhere, and of as many retrying jobs.
const MAX_SEARCHED_JOBS: u64 = 5000;

struct Row<'a> {
    group: Group<'a>,
    later: Later,
    /// The error of one of its jobs that has the text of the search.
    matching_error: Option<Vec<u8>>,
}

/// The steps that wait for the jobs of a group.
#[derive(Default)]
struct Later {
    /// Their numbers, by their queues and the lists that have them.
    steps: BTreeMap<(Vec<u8>, &'static str), u64>,
    /// How many of them are redriven with the group, and how many also wait for another failure.
    resumed: usize,
    held: usize,
    /// How many of the group's own jobs are stranded.
    stranded: usize,
}

impl Row<'_> {
    /// Whether the jobs were given up because of a member, which may or may not still be a dead letter.
    fn blames_member(&self) -> bool {
        self.group.scope.is_dead && callback::blames_member(self.group.pattern)
    }

    fn queues(&self) -> impl Iterator<Item = &[u8]> {
        [&self.group.scope.queue[..]].into_iter().chain(self.later.steps.keys().map(|(name, _)| &name[..]))
    }

    fn has_text(&self, needle: &Needle) -> bool {
        let (pattern, cause) = (self.group.pattern, self.group.cause);
        let mut texts =
            [pattern, &cause.group.example].into_iter().chain(cause.names.iter().map(Vec::as_slice));
        texts.any(|text| needle.is_in(text)) || self.queues().any(|queue| partitions::has_text(queue, needle))
    }

    /// Returns the first of the errors that is of this group.
    fn first_of(&self, errors: &Errors) -> Option<Vec<u8>> {
        let Group { scope, pattern, .. } = self.group;
        let start = scope.queue.strip_suffix(b"*").unwrap_or(&scope.queue).to_vec();
        let from = errors.range((failures::Scope { is_dead: scope.is_dead, queue: start }, Vec::new())..);
        let mut own = from.take_while(|((it, _), _)| {
            it.is_dead == scope.is_dead && partitions::covers(&scope.queue, &it.queue)
        });
        // The empty pattern stands for the rest of a queue with too many causes.
        own.find(|((_, it), _)| pattern.is_empty() || failure::covers(pattern, it))
            .map(|(_, line)| line.clone())
    }

    fn to_json(&self, failures: &Failures, caller: &Caller) -> Value {
        let (Group { scope, pattern, cause, count }, later) = (&self.group, &self.later);
        let mut queues = Vec::from_iter(&later.steps);
        queues.sort_by_key(|(_, count)| Reverse(**count));
        let queues = queues.iter().take(LATER_QUEUES_SHOWN);
        let queues = queues.map(
            |((name, state), count)| json!({ "name": json::bytes(name), "state": state, "count": count }),
        );
        let mut row = failures::row(scope, pattern, &cause.group);
        (row["count"], row["stranded"]) = ((*count).into(), later.stranded.into());
        row["names"] = cause.names.iter().map(|name| json::bytes(name)).collect();
        row["matching_error"] = self.matching_error.as_deref().map(String::from_utf8_lossy).into();
        row["may"] = caller.actions_on(&scope.queue);
        row["is_sum"] = failures.is_sum(&scope.queue).into();
        row["blames_member"] = self.blames_member().into();
        row["later"] = json!({
            "waiting": later.steps.values().sum::<u64>(),
            "resumed": later.resumed,
            "held": later.held,
            "queues": queues.collect::<Value>(),
        });
        row
    }
}

/// Lists the groups that the caller may see. `queue`, `error` and `find` select among them.
///
/// With `brief`, later steps stay in their own groups. That needs no index of steps, which takes a while if they are many.
pub(super) async fn list(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let queue = request.parameter("queue");
    if queue.is_some() {
        caller.check_queue(queue.as_deref())?;
    }
    let find = request.parameter("find").unwrap_or_default();
    let failures = fold(&app.cluster_failures().await?, queue.as_deref(), &find, caller);
    let groups = failures.groups(|name| caller.user.may_read(name)).into_iter();
    let mut rows =
        Vec::from_iter(groups.map(|group| Row { group, later: Later::default(), matching_error: None }));
    let failing = failing_without_steps(&rows, caller, app).await?;
    let needs_steps = request.parameter("brief").is_none() && rows.iter().any(|row| row.group.scope.is_dead);
    let steps = if needs_steps { app.cluster_steps(Scope::Dead).await? } else { Default::default() };
    let is_complete = attribute(&mut rows, &failures, &steps, caller);
    let is_wanted = |own: &[u8]| queue.as_deref().is_none_or(|name| partitions::covers(name, own));
    rows.retain(|row| row.group.count > 0 && row.queues().any(is_wanted));
    if let Some(error) = request.parameter("error").map(|line| failure::pattern(&line)) {
        rows.retain(|row| failure::covers(row.group.pattern, &error));
    }
    let mut has_all_errors = true;
    if !find.is_empty() {
        // A pasted error finds its group, whatever its values are.
        let (needle, pasted) = (needle_of(&find), failure::pattern(&find));
        let is_found = |row: &Row<'_>| row.has_text(&needle) || failure::covers(row.group.pattern, &pasted);
        let may_hide_it = rows.iter().any(|row| !row.group.cause.group.is_uniform && !is_found(row));
        if may_hide_it && request.parameter("brief").is_none() {
            let errors;
            (errors, has_all_errors) = errors_with(&find, queue.as_deref(), caller, app).await?;
            rows.iter_mut().for_each(|row| row.matching_error = row.first_of(&errors));
        }
        rows.retain(|row| row.matching_error.is_some() || is_found(row));
    }
    rows.sort_by_cached_key(|row| {
        (row.blames_member(), Reverse(row.group.count + row.later.steps.values().sum::<u64>()))
    });
    let limit = request.number("limit").unwrap_or(GROUPS_SHOWN).min(MAX_GROUPS_SHOWN);
    Ok(json!({
        "now": failures.now.0,
        "silent": failures.sources.silent,
        "total": rows.len(),
        "groups": rows.iter().take(limit).map(|row| row.to_json(&failures, caller)).collect::<Value>(),
        "lacks_older_nodes": app.has_older_member().await?,
        "failing": failing,
        "truncated": !is_complete,
        "may_lack_matches": !has_all_errors,
    }))
}

/// An error that has the text of a search, for each state, queue and pattern.
type Errors = BTreeMap<(failures::Scope, Vec<u8>), Vec<u8>>;

/// Searches the errors of the failed jobs, since a group has only its latest. Also returns whether it has seen all matches.
async fn errors_with(
    find: &[u8],
    queue: Option<&[u8]>,
    caller: &Caller,
    app: &App,
) -> Result<(Errors, bool), Response> {
    let (needle, mut errors, mut is_complete) = (Needle::new(find), Errors::new(), true);
    let criteria = Criteria::containing(&find[..find.len().min(MAX_SEARCH_TEXT)]);
    let mut retrying = JobStates::default();
    retrying.insert(b"retrying");
    let _permit = app.searches.begin(caller).await;
    for (dead, states) in [(true, 0), (false, retrying.bits())] {
        let search = Search {
            queue: queue.map(Vec::from),
            dead,
            states,
            criteria: criteria.clone(),
            ..Search::default()
        };
        let mut seen = 0..MAX_SEARCHED_JOBS;
        let take = |found: &FoundJob<'_>| {
            if let Some(last) = LastFailure::of(&found.job.extras).filter(|last| needle.is_in(last.line)) {
                let scope = failures::Scope { is_dead: dead, queue: source_queue_of(found).to_vec() };
                errors.entry((scope, failure::pattern(last.line))).or_insert_with(|| last.line.to_vec());
            }
            seen.next().is_some()
        };
        is_complete &= app.scan_matches(search, take).await?.0 <= MAX_SEARCHED_JOBS;
    }
    errors.retain(|(scope, _), _| caller.user.may_read(&scope.queue));
    Ok((errors, is_complete))
}

/// A search for `sync/*` finds the names that have `sync/`.
fn needle_of(find: &[u8]) -> Needle {
    Needle::new(find.strip_suffix(b"*").filter(|text| !text.is_empty()).unwrap_or(find))
}

/// Merges the groups of each partitioned task, and those of the prefix that the request names or searches for. A
/// request for one queue gets that queue's own groups.
fn fold(failures: &Rc<Failures>, queue: Option<&[u8]>, find: &[u8], caller: &Caller) -> Rc<Failures> {
    let (name, names) = (queue.unwrap_or(find), failures.queues(caller));
    let mut prefixes = partitions::shared_prefixes(names.iter().copied(), partitions::MIN_FAILING, caller);
    if let Some(named) =
        name.strip_suffix(b"*").filter(|_| !names.contains(name) && caller.user.may_read(name))
    {
        prefixes.retain(|prefix| !partitions::overlap(&partitions::pattern(prefix), name));
        prefixes.push(named);
    } else if queue.is_some() {
        prefixes.clear();
    }
    if !find.is_empty() {
        // A search for a customer shows that customer's own groups. A search for a cause, such as `503`, must not list
        // it for each customer, although some key has that text.
        let (needle, folded) = (needle_of(find), failures.fold(&prefixes, caller));
        let mut causes = folded.groups(|name| folded.is_sum(name));
        causes.retain(|group| needle.is_in(group.pattern));
        let found = Vec::from_iter(names.iter().filter(|name| partitions::has_text(name, &needle)));
        prefixes.retain(|prefix| {
            needle.is_in(prefix)
                || causes.iter().any(|group| group.scope.queue.starts_with(prefix))
                || !found.iter().any(|name| name.starts_with(prefix))
        });
    }
    if prefixes.is_empty() { Rc::clone(failures) } else { Rc::new(failures.fold(&prefixes, caller)) }
}

/// Moves the blocked steps from their own rows to those of their causes. Returns whether it has covered all of them.
fn attribute(rows: &mut [Row<'_>], failures: &Failures, steps: &Steps, caller: &Caller) -> bool {
    let dead_rows = rows.iter().enumerate().filter(|(_, row)| row.group.scope.is_dead);
    let by_group: HashMap<(&[u8], &[u8]), usize> =
        dead_rows.map(|(at, row)| ((&row.group.scope.queue[..], row.group.pattern), at)).collect();
    let row_of_kind =
        Vec::from_iter(steps.kinds().iter().map(|kind| {
            by_group.get(&failures.dead_group_of(&kind.queue, kind.pattern.as_ref()?)?).copied()
        }));
    let consequences = Consequences::new(steps, caller);
    let mut causes: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for at in steps.positions().filter(|at| !consequences.is_blocked(*at)) {
        if let Some(row) = row_of_kind[steps[at].kind] {
            causes.entry(row).or_default().push(at);
        }
    }
    let (mut moved, mut visited) = (HashSet::new(), 0);
    for (row, causes) in causes {
        if visited >= MAX_VISITED_MEMBERS {
            return false;
        }
        rows[row].later.stranded = causes.iter().filter(|at| consequences.is_stranded(**at)).count();
        let plan = consequences.plan(causes);
        (rows[row].later.resumed, rows[row].later.held) = (plan.resumed.len(), plan.held);
        for at in plan.waiting {
            visited += steps[at].members.len();
            let list = if consequences.is_dead(at) { "dead" } else { "delayed" };
            *rows[row].later.steps.entry((failures.shown_name(steps.queue(at)), list)).or_default() += 1;
            if let Some(own) = row_of_kind[steps[at].kind].filter(|_| moved.insert(at)) {
                rows[own].group.count = rows[own].group.count.saturating_sub(1);
            }
        }
    }
    !steps.is_truncated
}

/// Like [`failing_queues`], but counts the dead letters that blame a member apart, as `later`.
async fn failing_without_steps(rows: &[Row<'_>], caller: &Caller, app: &App) -> Result<Value, Response> {
    let mut later: HashMap<&[u8], u64> = HashMap::new();
    for row in rows.iter().filter(|row| row.blames_member()) {
        *later.entry(&row.group.scope.queue).or_default() += row.group.count;
    }
    let queues = app.cluster_queues().await?.seen_by(&caller.user);
    let mut failing = failing_queues(&partitions::failing(&queues.rows, caller), |name| {
        later.get(name).copied().unwrap_or(0)
    });
    failing["later"] = later.values().sum::<u64>().into();
    Ok(failing)
}

/// Names the queues with the most dead letters and retrying jobs. `omitted` says how many of a queue's dead letters to
/// leave out.
pub(super) fn failing_queues(queues: &[QueueFigures], omitted: impl Fn(&[u8]) -> u64) -> Value {
    let counted = queues.iter().map(|queue| (queue, queue.dead.saturating_sub(omitted(&queue.name))));
    let mut failing = Vec::from_iter(counted.filter(|(queue, dead)| dead + queue.retrying > 0));
    failing.sort_by_key(|(queue, dead)| Reverse(dead + queue.retrying));
    let shown = failing.iter().take(FAILING_SHOWN);
    let shown = shown.map(
        |(queue, dead)| json!({ "name": json::bytes(&queue.name), "dead": dead, "retrying": queue.retrying }),
    );
    json!({ "total": failing.len(), "queues": shown.collect::<Value>() })
}
