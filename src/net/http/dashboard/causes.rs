//! The failure groups as the dashboard lists them: causes first, each with the later steps that wait for it.
//!
//! A blocked step (`consequences.rs`) is taken out of its own group, and counted under the groups of its causes. It
//! stays if their groups are not known, which nodes before 0.9.0 do not report.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::rc::Rc;

use serde_json::{Value, json};

use super::consequences::Consequences;
use super::failures::{Failures, Group};
use super::steps::{Scope, Steps};
use super::{json, partitions};
use crate::net::http::App;
use crate::net::http::caller::Caller;
use crate::net::http::request::Request;
use crate::net::http::response::Response;
use crate::types::text_search::Needle;
use crate::types::{QueueFigures, callback, failure};

/// How many queues with failed jobs the overview names.
const FAILING_SHOWN: usize = 6;
/// How many queues of its later steps a group names.
const LATER_QUEUES_SHOWN: usize = 4;
/// Bounds the work for one response, which visits the members of a step once for each group that the step waits for.
const MAX_VISITED_MEMBERS: usize = 500_000;

struct Row<'a> {
    group: Group<'a>,
    /// The group's jobs without the blocked ones.
    count: u64,
    /// The steps that wait for those jobs, by their queues.
    later: BTreeMap<&'a [u8], u64>,
    /// How many of these steps wait for no other failure.
    resumed: usize,
}

impl Row<'_> {
    /// Whether the jobs were given up because of a member, which may or may not still be a dead letter.
    fn blames_member(&self) -> bool {
        self.group.scope.0 && callback::blames_member(self.group.pattern)
    }

    fn queues(&self) -> impl Iterator<Item = &[u8]> {
        [&self.group.scope.1[..]].into_iter().chain(self.later.keys().copied())
    }

    fn has_text(&self, needle: &Needle) -> bool {
        let (pattern, cause) = (self.group.pattern, self.group.cause);
        let mut texts =
            [pattern, &cause.group.example].into_iter().chain(cause.names.iter().map(Vec::as_slice));
        texts.any(|text| needle.is_in(text)) || self.queues().any(|queue| partitions::has_text(queue, needle))
    }

    fn to_json(&self, failures: &Failures, caller: &Caller) -> Value {
        let mut queues = Vec::from_iter(&self.later);
        queues.sort_by_key(|(_, count)| Reverse(**count));
        let queues = queues.iter().take(LATER_QUEUES_SHOWN);
        let queues = queues.map(|(name, count)| json!({ "name": json::bytes(name), "count": count }));
        let mut row = self.group.to_json(caller);
        row["count"] = self.count.into();
        row["is_sum"] = failures.is_sum(&self.group.scope.1).into();
        row["blames_member"] = self.blames_member().into();
        row["later"] = json!({
            "waiting": self.later.values().sum::<u64>(),
            "resumed": self.resumed,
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
    let is_folded = request.parameter("fold").is_some();
    let mut failures = app.cluster_failures().await?;
    if is_folded {
        failures = fold(&failures, request, caller);
    }
    let groups = failures.groups(|name| caller.user.may_read(name)).into_iter();
    let mut rows: Vec<Row<'_>> = groups
        .map(|group| Row { count: group.cause.group.count, group, later: BTreeMap::new(), resumed: 0 })
        .collect();
    let failing = failing_without_steps(&rows, is_folded, caller, app).await?;
    let is_brief = request.parameter("brief").is_some();
    let needs_steps = !is_brief && rows.iter().any(Row::blames_member);
    let steps = if needs_steps { app.cluster_steps(Scope::Dead).await? } else { Default::default() };
    let is_complete = attribute(&mut rows, &failures, &steps, caller);
    rows.retain(|row| {
        row.count > 0 && queue.as_deref().is_none_or(|queue| row.queues().any(|own| own == queue))
    });
    if let Some(error) = request.parameter("error").map(|line| failure::pattern(&line)) {
        rows.retain(|row| failure::covers(row.group.pattern, &error));
    }
    if let Some(text) = request.parameter("find").filter(|text| !text.is_empty()) {
        // A pasted error finds its group, whatever its values are.
        let (needle, pasted) = (Needle::new(&text), failure::pattern(&text));
        rows.retain(|row| row.has_text(&needle) || failure::covers(row.group.pattern, &pasted));
    }
    rows.sort_by_cached_key(|row| {
        (row.blames_member(), Reverse(row.count + row.later.values().sum::<u64>()))
    });
    let mut answer =
        failures.response(rows.iter().map(|row| row.to_json(&failures, caller)), request, app).await?;
    answer["failing"] = failing;
    answer["truncated"] = (!is_complete).into();
    Ok(answer)
}

/// Merges the groups of the prefix that the request names, or without a queue, those of each partitioned task.
fn fold(failures: &Rc<Failures>, request: &Request, caller: &Caller) -> Rc<Failures> {
    let (queue, names) = (request.parameter("queue"), failures.queues(caller));
    let mut prefixes = match queue.as_deref() {
        Some(name) => Vec::from_iter(name.strip_suffix(b"*").filter(|_| !names.contains(name))),
        None => partitions::shared_prefixes(names.iter().copied(), partitions::MIN_FAILING, caller),
    };
    if let Some(text) = request.parameter("find").filter(|text| !text.is_empty() && queue.is_none()) {
        // A search for a customer shows that customer's own groups. A search for a cause, such as `503`, must not list
        // it for each customer, although some key has that text.
        let (needle, folded) = (Needle::new(&text), failures.fold(&prefixes, caller));
        let mut causes = folded.groups(|name| folded.is_sum(name));
        causes.retain(|group| needle.is_in(group.pattern));
        let found = Vec::from_iter(names.iter().filter(|name| partitions::has_text(name, &needle)));
        prefixes.retain(|prefix| {
            needle.is_in(prefix)
                || causes.iter().any(|group| group.scope.1.starts_with(prefix))
                || !found.iter().any(|name| name.starts_with(prefix))
        });
    }
    if prefixes.is_empty() { Rc::clone(failures) } else { Rc::new(failures.fold(&prefixes, caller)) }
}

/// Moves the blocked steps from their own rows to those of their causes. Returns whether it has covered all of them.
fn attribute<'a>(rows: &mut [Row<'a>], failures: &Failures, steps: &'a Steps, caller: &Caller) -> bool {
    let dead_rows = rows.iter().enumerate().filter(|(_, row)| row.group.scope.0);
    let by_group: HashMap<(&[u8], &[u8]), usize> =
        dead_rows.map(|(at, row)| ((&row.group.scope.1[..], row.group.pattern), at)).collect();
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
        let plan = consequences.plan(causes);
        rows[row].resumed = plan.resumed.len();
        for at in plan.waiting {
            visited += steps[at].members.len();
            *rows[row].later.entry(steps.queue(at)).or_default() += 1;
            if let Some(own) = row_of_kind[steps[at].kind].filter(|_| moved.insert(at)) {
                rows[own].count = rows[own].count.saturating_sub(1);
            }
        }
    }
    !steps.is_truncated
}

/// Like [`failing_queues`], but counts the dead letters that blame a member apart, as `later`.
async fn failing_without_steps(
    rows: &[Row<'_>],
    is_folded: bool,
    caller: &Caller,
    app: &App,
) -> Result<Value, Response> {
    let mut later: HashMap<&[u8], u64> = HashMap::new();
    for row in rows.iter().filter(|row| row.blames_member()) {
        *later.entry(&row.group.scope.1).or_default() += row.count;
    }
    let queues = app.cluster_queues().await?.seen_by(&caller.user);
    let folded = is_folded.then(|| partitions::failing(&queues.rows, caller));
    let mut failing =
        failing_queues(folded.as_ref().unwrap_or(&queues.rows), |name| later.get(name).copied().unwrap_or(0));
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
