//! Finds the budgets that a queue draws on (`store/queue/limits.rs`), and the queues that a change of a budget concerns.
//!
//! A shared limit is only a name with a policy. If `embed` has `limit llm`, then `llm` applies to all jobs of `embed`, and
//! `llm/acme` to those of `embed/acme`. Both take their values only from `llm` and from the names below `llm/`, so that a
//! wildcard such as `*` does not apply to a queue twice.

use std::collections::{BTreeMap, BTreeSet};

use super::parents::parents_of;
use super::pauses::{Scope, pause_from};
use super::resolve::Match;
use super::{Name, PolicyMap, split};
use crate::engine::api::policy::ForPartitions;
use crate::engine::api::{Policy, PolicyField};
use crate::engine::store::queue::limits::{Draw, Draws, Limits, Unit};
use crate::engine::store::queue::series::REPORT_TIME;
use crate::types::{PolicyRow, UnixMillis};

#[derive(Debug, Default)]
pub(super) struct SharedLimits {
    /// Each shared limit, with each name whose `limit` it is.
    users: BTreeSet<(Name, Name)>,
    /// The names whose queues may have got another coordinator, with the time. `name/` stands for the partitions of a task, and the
    /// empty name for all queues.
    moves: BTreeMap<Name, UnixMillis>,
    last_move: UnixMillis,
    /// The moves that have no time yet.
    new_moves: Vec<Name>,
}

impl PolicyMap {
    /// Returns the budgets that the deliveries of a queue draw on.
    pub(crate) fn draws_of(&self, queue: &[u8]) -> Draws {
        let policy = self.policy_of(queue);
        let own = Limits::of(&policy);
        let (mut list, mut customer) = (vec![Draw { name: queue.into(), limits: own, unit: Unit::Jobs }], 0);
        let limit = self.limit_name(queue, &policy);
        let root = limit.as_deref().map(|name| parents_of(name).next().unwrap_or(name));
        if let Some(name) = limit.as_deref().filter(|name| Some(*name) != root) {
            list.retain(|draw| draw.limits.exist());
            customer = list.len();
            list.push(self.shared_draw(name));
            list.extend(
                self.totals_above(name, Unit::Calls).into_iter().filter(|it| Some(&*it.name) != root),
            );
        }
        list.extend(self.totals_above(queue, Unit::Jobs));
        list.extend(root.map(|root| self.shared_draw(root)));
        match list.iter().any(|draw| draw.limits.exist()) {
            true => Draws { list: list.into(), customer, own },
            false => Draws::default(),
        }
    }

    /// Returns the budgets that LIMIT TAKE draws on. The callers that name only a shared limit are one more of its customers.
    pub(crate) fn draws_of_caller(&self, name: &[u8]) -> Draws {
        let draws = self.draws_of(name);
        if draws.list.len() != 1 || self.names_with_limit(name).next().is_none() {
            return draws;
        }
        let callers =
            Draw { name: [name, b"/"].concat().into(), limits: Limits::default(), unit: Unit::Calls };
        Draws { list: [callers].into_iter().chain(draws.list).collect(), ..draws }
    }

    /// Returns the name under which a queue draws on its shared limit: `llm` for `embed`, and `llm/acme` for `embed/acme`.
    pub(super) fn limit_name(&self, queue: &[u8], policy: &Policy) -> Option<Name> {
        let (limit, task) = (policy.limit.0.as_deref()?, parents_of(queue).next().unwrap_or(queue));
        (limit != task).then(|| [limit, &queue[task.len()..]].concat().into())
    }

    /// Returns the parents of a name that have limits of their own, the innermost first.
    fn totals_above(&self, name: &[u8], unit: Unit) -> Vec<Draw> {
        let totals = self.parent_matches(name).map(|found| {
            let mut policy = Policy::DEFAULT;
            found.entry.apply(&mut policy);
            let name: Name = found.name().into();
            Draw {
                limits: Limits { burst: self.policy_of(&name).burst.millis(), ..Limits::of(&policy) },
                name,
                unit,
            }
        });
        let mut totals = Vec::from_iter(totals.filter(|draw| draw.limits.exist()));
        totals.reverse();
        totals
    }

    fn shared_draw(&self, name: &[u8]) -> Draw {
        let mut policy = Policy::DEFAULT;
        self.matches_in_limit(name).for_each(|found| found.apply(&mut policy));
        for (field, value) in self.lent_values(name).into_iter().flat_map(|(_, values)| values) {
            _ = policy.set(field, value);
        }
        let burst = self.policy_of(name).burst.millis();
        Draw { name: name.into(), limits: Limits { burst, ..Limits::of(&policy) }, unit: Unit::Calls }
    }

    /// Returns the entries that apply to a shared limit or to a name below it.
    fn matches_in_limit<'a>(&'a self, name: &'a [u8]) -> impl Iterator<Item = Match<'a>> {
        let root = parents_of(name).next().unwrap_or(name);
        self.matches_with_parents(name, false)
            .into_iter()
            .filter(move |found| found.rank() > (root.len(), false))
    }

    /// Returns the name under which a queue draws on its shared limit, if the output of that name is paused.
    pub(super) fn paused_limit(&self, queue: &[u8], policy: &Policy) -> Option<Name> {
        let name = self.limit_name(queue, policy)?;
        let entries = || self.matches_in_limit(&name).map(|found| found.entry);
        let is_paused = self.cached_policy(&name).pause.output && pause_from(entries(), Scope::Node).output;
        is_paused.then_some(name)
    }

    /// Updates the indexes for a row that is about to be set.
    pub(super) fn index_limits(&mut self, row: &PolicyRow) {
        let Some(field) = PolicyField::named(&row.field) else { return };
        let (name, old) = (&row.queue, self.value(&row.queue, &row.field).map(Name::from));
        let (limits, is_prefix) = (&mut self.shared_limits, split(name).1);
        let partitions = || Name::from([name, &b"/"[..]].concat());
        if field == PolicyField::Limit && old != row.value {
            old.into_iter().for_each(|limit| _ = limits.users.remove(&(limit, name.clone())));
            let limit = row.value.clone().filter(|limit| **limit != *field.default_value());
            limits.users.extend(limit.map(|limit| (limit, name.clone())));
            limits.new_moves.extend(if is_prefix {
                vec![Name::default()]
            } else {
                vec![name.clone(), partitions()]
            });
        } else if field.for_partitions() == ForPartitions::Total && !is_prefix {
            let is_limit =
                |value: &Option<Name>| value.as_ref().is_some_and(|value| **value != *field.default_value());
            limits.new_moves.extend((is_limit(&old) != is_limit(&row.value)).then(partitions));
        }
    }

    /// Gives the moves since the last call their time.
    pub(crate) fn date_moves(&mut self, now: UnixMillis) {
        let limits = &mut self.shared_limits;
        if now.since(limits.last_move) > REPORT_TIME {
            limits.moves.clear();
        }
        for name in limits.new_moves.drain(..) {
            limits.moves.insert(name, now);
            limits.last_move = now;
        }
    }

    /// Returns when a change of the policies may have given a queue another coordinator. Older changes than `REPORT_TIME` may be
    /// forgotten.
    pub(crate) fn moved_at(&self, queue: &[u8]) -> Option<UnixMillis> {
        let names = parents_of(queue).map(|parent| &queue[..=parent.len()]).chain([queue, b""]);
        names.filter_map(|name| self.shared_limits.moves.get(name).copied()).max()
    }

    /// Returns the names and wildcards whose queues draw on a shared limit that `changed` may cover.
    pub(crate) fn users_of_limit(&self, changed: &[u8]) -> Vec<Name> {
        let (text, is_prefix) = split(changed);
        let slash = memchr::memchr(b'/', text);
        if is_prefix && slash.is_none() {
            // Such a wildcard can set only the `burst` of a shared limit.
            let users = self.shared_limits.users.range((Name::from(text), Name::default())..);
            return users
                .take_while(|(limit, _)| limit.starts_with(text))
                .map(|(_, user)| user.clone())
                .collect();
        }
        let (root, key) = changed.split_at(slash.unwrap_or(changed.len()));
        let below = |user: &Name| if split(user).1 { user.clone() } else { [user, key].concat().into() };
        self.names_with_limit(root).map(below).collect()
    }

    /// Whether a name has limits that other queues could draw on, in total or for some of its customers.
    pub(crate) fn is_shared_limit(&self, name: &[u8]) -> bool {
        self.shared_draw(name).limits.exist() || self.has_rows_for_partitions(name)
    }

    /// Returns the names whose `limit` this is.
    pub(crate) fn names_with_limit<'a>(&'a self, limit: &'a [u8]) -> impl Iterator<Item = &'a Name> {
        let users = self.shared_limits.users.range((Name::from(limit), Name::default())..);
        users.take_while(move |(known, _)| **known == *limit).map(|(_, user)| user)
    }
}
