//! Resolves the policy that applies to a queue. For each field the most specific value wins: the queue's own, then that
//! of the longest prefix or parent (`parents.rs`).
//!
//! The result is cached in the most specific entry, so adding a job parses nothing, whether or not its queue exists.

use std::ops::{Bound, Deref};
use std::sync::Arc;

use super::bindings::Bindings;
use super::entry::Entry;
use super::parents::parents_of;
use super::pauses::{Scope, pause_from};
use super::topic_pauses::covers;
use super::{Name, PolicyMap, Rank, split};
use crate::engine::api::policy::ForPartitions;
use crate::engine::api::policy::declaration::Declaration;
use crate::engine::api::policy::purge::KEYS_RELEASED;
use crate::engine::api::policy::values::Rate;
use crate::engine::api::{PauseState, Policy, PolicyField};
use crate::engine::store::derived::derived_suffix;
use crate::types::value::Value as _;
use crate::types::{Stamp, UnixMillis};

/// The policy of one queue. The default policy needs no allocation.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueuePolicy(Option<Arc<Resolved>>);

#[derive(Clone, Debug)]
struct Resolved {
    policy: Policy,
    is_topic: bool,
    has_own_bindings: bool,
    is_dead_queue: bool,
    /// The paused topic or shared limit that has paused the output in `policy`, and the state without that.
    paused_by: Option<(PausedBy, PauseState)>,
}

#[derive(Clone, Debug)]
enum PausedBy {
    Topic(Name),
    Limit(Name),
}

impl Resolved {
    const DEFAULT: Resolved = Resolved {
        policy: Policy::DEFAULT,
        is_topic: false,
        has_own_bindings: false,
        is_dead_queue: false,
        paused_by: None,
    };
}

#[cfg(test)]
impl From<Policy> for QueuePolicy {
    fn from(policy: Policy) -> QueuePolicy {
        QueuePolicy(Some(Arc::new(Resolved { policy, ..Resolved::DEFAULT })))
    }
}

static DEFAULT: Policy = Policy::DEFAULT;

impl Deref for QueuePolicy {
    type Target = Policy;

    #[inline]
    fn deref(&self) -> &Policy {
        self.0.as_deref().map_or(&DEFAULT, |resolved| &resolved.policy)
    }
}

impl QueuePolicy {
    /// Whether this queue is a topic, meaning that other queues are bound to it. [`PolicyMap::bindings`] lists them.
    #[inline]
    pub(crate) fn is_topic(&self) -> bool {
        self.0.as_ref().is_some_and(|resolved| resolved.is_topic)
    }

    /// Whether queues are bound to this topic by its exact name. Such a topic and its counters are kept while it is
    /// idle.
    pub(crate) fn has_own_bindings(&self) -> bool {
        self.0.as_ref().is_some_and(|resolved| resolved.has_own_bindings)
    }

    /// Whether a policy names this queue as its `dead-queue`.
    pub(crate) fn is_dead_queue(&self) -> bool {
        self.0.as_ref().is_some_and(|resolved| resolved.is_dead_queue)
    }

    /// The topic whose pause keeps this queue from delivering (`topic_pauses.rs`).
    pub(crate) fn paused_topic(&self) -> Option<&[u8]> {
        if let (PausedBy::Topic(topic), _) = self.0.as_ref()?.paused_by.as_ref()? {
            Some(topic)
        } else {
            None
        }
    }

    /// The shared limit, or the other spelling of its name (`encoded_keys.rs`), whose pause does that.
    pub(crate) fn paused_limit(&self) -> Option<&[u8]> {
        if let (PausedBy::Limit(limit), _) = self.0.as_ref()?.paused_by.as_ref()? {
            Some(limit)
        } else {
            None
        }
    }

    /// The state that PAUSE reports and changes, which leaves out the pauses of topics and shared limits.
    pub(crate) fn own_pause(&self) -> PauseState {
        self.0.as_ref().and_then(|resolved| resolved.paused_by.as_ref()).map_or(self.pause, |(_, own)| *own)
    }

    /// Returns a changed copy, for a queue whose policy also depends on the rows of other names.
    #[cold]
    fn with(&self, change: impl FnOnce(&mut Resolved)) -> QueuePolicy {
        let mut resolved = self.0.as_deref().map_or(Resolved::DEFAULT, Resolved::clone);
        change(&mut resolved);
        QueuePolicy(Some(Arc::new(resolved)))
    }
}

/// Where the value of a field comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Default,
    /// Set for this name, which may end with `*`.
    SetFor(Vec<u8>),
    /// Declared by the workers of this task.
    DeclaredFor(Vec<u8>),
    /// PAUSE, without BCAST, for this name.
    PausedHere(Vec<u8>),
    /// PAUSE with FOR, for this name.
    PausedUntil(UnixMillis, Vec<u8>),
}

/// An entry that applies to a name.
pub(super) struct Match<'a> {
    text: &'a [u8],
    is_prefix: bool,
    /// Whether the name is a partition of the entry's.
    is_parent: bool,
    pub(super) entry: &'a Entry,
}

impl<'a> Match<'a> {
    pub(super) fn of_parent(text: &'a [u8], entry: &'a Entry) -> Match<'a> {
        Match { text, is_prefix: false, is_parent: true, entry }
    }

    /// The more specific of two entries has the higher rank.
    pub(super) fn rank(&self) -> Rank {
        self.entry.rank
    }

    pub(super) fn apply(&self, policy: &mut Policy) {
        if self.is_parent { self.entry.apply_to_partition(policy) } else { self.entry.apply(policy) }
    }

    /// Returns the value of a field, if it concerns the name.
    fn value(&self, field: PolicyField) -> Option<&'a [u8]> {
        let is_hidden = self.is_parent && field.for_partitions() == ForPartitions::Nothing;
        self.entry.value(field.name().as_bytes()).filter(|_| !is_hidden)
    }

    pub(super) fn name(&self) -> Vec<u8> {
        [self.text, if self.is_prefix { b"*" } else { b"" }].concat()
    }

    pub(super) fn covers(&self, queue: &[u8]) -> bool {
        if self.is_prefix { queue.starts_with(self.text) } else { queue == self.text }
    }
}

impl PolicyMap {
    /// The policy of a queue.
    #[inline]
    pub(crate) fn policy_of(&self, queue: &[u8]) -> QueuePolicy {
        // ADDJOB calls this for each job whose queue does not exist yet, and most clusters have no policies.
        if self.queues.is_empty() && self.prefixes.is_empty() {
            return QueuePolicy(None);
        }
        self.linked_policy(queue)
    }

    /// Adds what the rows of other names mean for a queue to the policy of its own name and its prefixes.
    fn linked_policy(&self, queue: &[u8]) -> QueuePolicy {
        let mut policy = self.cached_policy(queue);
        let is_encoded = queue.contains(&b'%');
        if is_encoded && let Some((_, values)) = self.lent_values(queue) {
            policy = policy
                .with(|it| values.into_iter().for_each(|(field, value)| _ = it.policy.set(field, value)));
        }
        let topic = self.topic_pauses.held.get(queue).cloned().map(PausedBy::Topic);
        let spelling = || is_encoded.then(|| self.paused_spelling(queue, &policy))?;
        let limit = || self.paused_limit(queue, &policy).or_else(spelling);
        if let Some(cause) = topic.or_else(|| limit().map(PausedBy::Limit)) {
            policy = policy.with(|resolved| {
                resolved.paused_by = Some((cause, resolved.policy.pause));
                resolved.policy.pause.output = true;
            });
        }
        if self.dead_queues.contains_key(queue) {
            policy = policy.with(|resolved| resolved.is_dead_queue = true);
        }
        policy
    }

    /// Returns the queues whose policies the rows of other names have changed since the last call.
    pub(crate) fn take_relinked_queues(&mut self) -> Vec<Name> {
        [self.review_topic_pauses(), std::mem::take(&mut self.changed_dead_queues)].concat()
    }

    pub(super) fn cached_policy(&self, queue: &[u8]) -> QueuePolicy {
        let closest = self.matches(queue, false).next_back().into_iter().chain(self.parent_matches(queue));
        let Some(found) = closest.max_by_key(Match::rank) else { return QueuePolicy(None) };
        // A wildcard such as `sync/*` covers both partitions and their dead letters, which have no parent.
        let is_partition = || parents_of(queue).next().is_some_and(|task| task.len() < found.text.len());
        let cache = if found.is_parent || (found.is_prefix && is_partition()) {
            &found.entry.resolved_for_partitions
        } else {
            &found.entry.resolved
        };
        cache.get_or_init(|| self.resolve(queue)).clone()
    }

    /// Computes a queue's policy from all entries that apply to it, bypassing the cache.
    fn resolve(&self, queue: &[u8]) -> QueuePolicy {
        let (mut resolved, matches) = (Resolved::DEFAULT, self.matches_with_parents(queue, false));
        for found in &matches {
            found.apply(&mut resolved.policy);
            resolved.policy.declared = found.entry.declaration().or(resolved.policy.declared);
            if found.is_parent {
                continue;
            }
            let has_bindings = found.entry.binding_bytes() > 0;
            resolved.is_topic |= has_bindings;
            resolved.has_own_bindings = has_bindings && !found.is_prefix;
            resolved.policy.tenants.extend(found.entry.is_tenant().then(|| found.name().into()));
            resolved.policy.has_tenant_rate |= resolved.policy.tenant_rate != Rate::NONE;
        }
        let policy = &mut resolved.policy;
        policy.pause = pause_from(matches.iter().map(|found| found.entry), Scope::Node);
        if let Some(declared) = &mut policy.declared {
            declared.is_fair &= matches.iter().all(|found| found.value(PolicyField::Fair).is_none());
            policy.keep = declared.keep.unwrap_or(policy.keep);
        }
        policy.has_admission_work = !policy.keep.is_zero() || resolved.is_topic || !policy.tenants.is_empty();
        QueuePolicy((*policy != Policy::DEFAULT).then(|| Arc::new(resolved)))
    }

    /// Adds the timed pauses that apply to a name to `state`. Returns the source of the one that ends last.
    fn apply_timed_pauses(&self, name: &[u8], state: &mut PauseState) -> Option<Source> {
        let ends =
            self.pauses_in_force(name).filter_map(|it| Some((it.entry.apply_timed_pauses(state)?, it)));
        ends.max_by_key(|(end, _)| *end).map(|(end, found)| Source::PausedUntil(end, found.name()))
    }

    /// Drops the cached policies that depend on the entry of `name`, which has changed.
    pub(super) fn invalidate(&mut self, name: &[u8]) {
        let (text, is_prefix) = split(name);
        let below = if is_prefix {
            self.prefix_lengths.insert(text.len());
            text.to_vec()
        } else {
            self.queues.get_mut(text).into_iter().for_each(Entry::drop_cached_policies);
            [text, b"/"].concat()
        };
        for entries in [&mut self.queues, &mut self.prefixes] {
            let from = entries.range_mut::<[u8], _>((Bound::Included(&below[..]), Bound::Unbounded));
            from.take_while(|(name, _)| name.starts_with(&below))
                .for_each(|(_, entry)| entry.drop_cached_policies());
        }
    }

    /// The entries that apply to a name, the most specific last. The name may end with `*` itself.
    pub(super) fn matches<'a>(
        &'a self,
        name: &'a [u8],
        less_specific_only: bool,
    ) -> impl DoubleEndedIterator<Item = Match<'a>> {
        let (text, is_prefix) = split(name);
        // With `less_specific_only`, the entry of `name` itself is left out.
        let end = if is_prefix && less_specific_only { text.len() } else { text.len() + 1 };
        let prefixes = self.prefix_lengths.range(..end).filter_map(move |len| {
            let text = &text[..*len];
            Some(Match { text, is_prefix: true, is_parent: false, entry: self.prefixes.get(text)? })
        });
        // A queue whose own name ends with `*` has the policy of that prefix.
        let own = if is_prefix || less_specific_only { None } else { self.queues.get(text) };
        let own = own.map(|entry| Match { text, is_prefix: false, is_parent: false, entry });
        prefixes.chain(own).filter(|found| found.entry.has_effect())
    }

    /// Returns the values set for exactly this name, if they make it a tenant.
    pub(crate) fn tenant(&self, name: &[u8]) -> Option<Policy> {
        let mut policy = Policy::DEFAULT;
        self.entry(name).filter(|entry| entry.is_tenant())?.apply(&mut policy);
        Some(policy)
    }

    /// The value of each of these fields, and where it comes from.
    pub(crate) fn explain(&self, name: &[u8], fields: &[PolicyField]) -> Vec<(Vec<u8>, Source)> {
        let mut values: Vec<_> =
            fields.iter().map(|field| (Policy::DEFAULT.show(*field), Source::Default)).collect();
        for found in self.matches_with_parents(name, false) {
            for (field, explained) in fields.iter().zip(&mut values) {
                if let Some(value) = found.value(*field)
                    && field.parse(value).is_ok()
                {
                    *explained = (value.into(), Source::SetFor(found.name()));
                }
                if *field == PolicyField::Pause && found.entry.local_pause.is_some() {
                    explained.1 = Source::PausedHere(found.name());
                }
            }
        }
        if let Some((task, declared)) = self.declaration_of(name) {
            for (field, explained) in fields.iter().zip(&mut values) {
                let default = || declared.default_of(*field).filter(|_| explained.1 == Source::Default);
                if let Some(value) = declared.stated(*field).or_else(default) {
                    *explained = (value, Source::DeclaredFor(task.clone()));
                }
            }
        }
        if let Some((lender, lent)) = self.lent_values(name) {
            for (field, explained) in fields.iter().zip(&mut values) {
                if let Some((_, value)) = lent.iter().find(|(it, _)| it == field) {
                    *explained = (value.to_vec(), Source::SetFor(lender.to_vec()));
                }
            }
        }
        if let Some(at) = fields.iter().position(|field| *field == PolicyField::Pause) {
            let untimed = self.untimed_pause(name);
            let mut state = untimed;
            if let Some(source) = self.apply_timed_pauses(name, &mut state).filter(|_| state != untimed) {
                values[at].1 = source;
            }
            values[at].0 = state.word().into();
        }
        values
    }

    /// Returns the declaration that applies to a queue, and the name of its task.
    pub(crate) fn declaration_of(&self, queue: &[u8]) -> Option<(Vec<u8>, Declaration)> {
        let matches = self.matches_with_parents(queue, false);
        matches.iter().rev().find_map(|found| Some((found.name(), found.entry.declaration()?)))
    }

    /// The paused queues that have an entry of their own, and those that a paused topic holds back.
    pub(crate) fn paused_queues(&self) -> Vec<Box<[u8]>> {
        let paused = self.queues.keys().filter(|name| self.resolve(name).pause != PauseState::NONE);
        paused.chain(self.topic_pauses.held.keys()).cloned().collect()
    }

    /// The time of the last purge of any name that begins with the prefix.
    pub(crate) fn last_purge_within(&self, prefix: &[u8]) -> UnixMillis {
        let of_entry = |entry: &Entry| {
            let mut policy = Policy::DEFAULT;
            entry.apply(&mut policy);
            policy.last_purge()
        };
        let entries = [&self.queues, &self.prefixes].into_iter().flat_map(|entries| {
            let from = entries.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
            from.take_while(|(name, _)| name.starts_with(prefix)).map(|(_, entry)| entry)
        });
        entries.map(of_entry).max().unwrap_or(UnixMillis(0))
    }

    /// The time up to which QPURGE … KEYS has released the keys of a queue's finished jobs; 0 if it has not.
    pub(crate) fn keys_released_until(&self, queue: &[u8]) -> UnixMillis {
        let values = self.matches(queue, false).filter_map(|found| found.entry.value(KEYS_RELEASED));
        values.filter_map(|value| UnixMillis::parse(&[value]).ok()).max().unwrap_or_default()
    }

    /// Whether a field is set for this queue, by its name, a pattern or its task.
    pub(crate) fn is_set(&self, queue: &[u8], field: PolicyField) -> bool {
        self.matches(queue, false).chain(self.parent_matches(queue)).any(|found| found.value(field).is_some())
    }

    /// Whether a field is set for this queue by its name.
    pub(crate) fn is_set_exactly(&self, queue: &[u8], field: PolicyField) -> bool {
        self.queues.get(queue).is_some_and(|entry| entry.value(field.name().as_bytes()).is_some())
    }

    /// The bindings of a topic, by its name and by patterns.
    pub(crate) fn bindings<'a>(&'a self, topic: &'a [u8]) -> impl Iterator<Item = &'a Bindings> {
        self.matches(topic, false).filter_map(|found| found.entry.bindings())
    }

    /// Whether all new jobs for a name or a prefix fan out, so that no worker gets them there.
    pub(crate) fn is_only_topic(&self, name: &[u8]) -> bool {
        let policy = self.policy_of(name);
        // The binding of a prefix skips dead-letter queues, and a topic that is bound to another keeps that one's jobs.
        policy.is_topic()
            && (derived_suffix(name).is_none() || policy.has_own_bindings())
            && !self.covers_bound_queue(name)
    }

    fn covers_bound_queue(&self, name: &[u8]) -> bool {
        let first_bound = self.bound.range((Name::from(split(name).0), Name::default())..).next();
        first_bound.is_some_and(|(queue, _)| covers(name, queue))
    }

    /// Whether any queue is bound to exactly this name.
    pub(crate) fn has_bindings(&self, name: &[u8]) -> bool {
        self.topics.contains(name)
    }

    /// Returns the names for which [`PolicyMap::is_only_topic`] becomes true if `queue` is bound to `topic`. Of those
    /// below a prefix, it returns only the ones that have rows.
    pub(crate) fn names_made_topics(&self, topic: &[u8], queue: &[u8]) -> Vec<Name> {
        let mut names = self.names_below(topic, Entry::has_effect);
        names.retain(|name| derived_suffix(name).is_none());
        names.push(topic.into());
        names.retain(|name| {
            !self.is_only_topic(name) && !self.covers_bound_queue(name) && !covers(name, queue)
        });
        names
    }

    /// The stamp of the oldest binding of a topic.
    pub(crate) fn first_binding(&self, topic: &[u8]) -> Option<Stamp> {
        self.matches(topic, false).filter_map(|found| found.entry.bindings()?.first_stamp()).min()
    }

    /// The size of the bindings of a topic; for a pattern, of the largest topic that it matches.
    pub(crate) fn binding_bytes(&self, topic: &[u8]) -> usize {
        let of_topic = |name: &[u8]| self.matches(name, false).map(|found| found.entry.binding_bytes()).sum();
        let (text, is_prefix) = split(topic);
        let from = self.topics.range::<[u8], _>((Bound::Included(text), Bound::Unbounded));
        let below = from.take_while(|name| is_prefix && name.starts_with(text));
        below.map(|name| of_topic(name)).fold(of_topic(topic), usize::max)
    }
}
