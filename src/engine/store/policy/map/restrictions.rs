//! Finds the pause or limit that a request would lift, although its user may not set it.
//!
//! The most specific name decides, so a user could otherwise override what is set for a prefix or a task above its own
//! queues. Such a name is *foreign* to the user. The user may still set stricter values.

use super::parents::{parents_of, partitions_of};
use super::pauses::{Scope, in_force};
use super::resolve::Match;
use super::{Name, PolicyMap, rank_of, split};
use crate::engine::api::policy::values::Rate;
use crate::engine::api::request::{LimitRequest, QConf, QueueRequest};
use crate::engine::api::{PauseState, Policy, PolicyField};
use crate::types::LimitAct;

/// A user's permissions on names.
#[derive(Clone, Copy)]
pub(crate) struct Permissions<'a> {
    /// Whether the user may pause a name and set its policy.
    pub(crate) may_manage: &'a dyn Fn(&[u8]) -> bool,
    /// Whether the user may draw on a shared limit.
    pub(crate) may_draw_on: &'a dyn Fn(&[u8]) -> bool,
}

/// A pause or limit of a foreign name.
#[derive(Debug)]
pub(crate) struct Lifted {
    pub(crate) field: PolicyField,
    pub(crate) name: Vec<u8>,
}

impl Permissions<'_> {
    /// Returns the least specific of `name`, its prefixes and its parents that is not foreign.
    pub(crate) fn widest_name(self, name: &[u8]) -> Name {
        let text = split(name).0;
        let wildcard = |len: &usize| Name::from([&text[..*len], b"*"].concat());
        let lengths = Vec::from_iter(0..=text.len());
        // Whoever may manage a prefix may manage all longer ones.
        let prefix =
            lengths.get(lengths.partition_point(|len| !(self.may_manage)(&wildcard(len)))).map(wildcard);
        let task =
            parents_of(name).find(|task| (self.may_manage)(task) && (self.may_manage)(&partitions_of(task)));
        let own = prefix.into_iter().chain(task.map(Name::from));
        own.min_by_key(|name| rank_of(name)).unwrap_or_else(|| name.into())
    }
}

impl PolicyMap {
    pub(crate) fn lifted_by(&self, request: &QueueRequest<'_>, user: Permissions<'_>) -> Option<Lifted> {
        let pause = request.resumed_name().and_then(|name| self.foreign_pause(name, user));
        pause.or_else(|| match request {
            QueueRequest::QConf(QConf::Set { queue, values }) => self.loosened_limit(queue, values, user),
            QueueRequest::QConf(QConf::Del { queue, fields })
                if (fields.is_empty() || fields.contains(&PolicyField::Limit))
                    && self.value(queue, PolicyField::Limit.name().as_bytes()).is_some() =>
            {
                self.foreign_shared_limit(queue, user)
            }
            // A refund cancels the debt of a whole budget, whoever has caused it.
            QueueRequest::Limit(LimitRequest { name, act: LimitAct::Charge { cost } }) if *cost < 0 => {
                let draws = self.draws_of(name);
                let mut refunded = draws.list.iter().filter(|draw| draw.limits.cost_rate.is_some());
                let foreign = refunded.find(|draw| !(user.may_draw_on)(&draw.name))?;
                Some(Lifted { field: PolicyField::CostRate, name: foreign.name.to_vec() })
            }
            _ => None,
        })
    }

    /// Returns the entries of the foreign names above `name`, the most specific last.
    fn foreign_matches<'a>(&'a self, name: &'a [u8], user: Permissions<'_>) -> Vec<Match<'a>> {
        let (mut matches, own) = (self.matches_with_parents(name, true), rank_of(&user.widest_name(name)));
        matches.retain(|found| found.rank() < own);
        matches
    }

    fn foreign_pause(&self, name: &[u8], user: Permissions<'_>) -> Option<Lifted> {
        let above = in_force(self.entries_above(name), Scope::Node);
        let paused = self.foreign_matches(name, user).into_iter().find(|found| {
            found.entry.pause(Scope::Node) != PauseState::NONE
                && above.iter().any(|it| it.rank == found.rank())
        })?;
        Some(Lifted { field: PolicyField::Pause, name: paused.name() })
    }

    fn foreign_shared_limit(&self, name: &[u8], user: Permissions<'_>) -> Option<Lifted> {
        let limit = self.policy_of(name).limit.0.as_deref()?.to_vec();
        (!(user.may_draw_on)(&limit)).then_some(Lifted { field: PolicyField::Limit, name: limit })
    }

    fn loosened_limit(
        &self,
        name: &[u8],
        values: &[(PolicyField, Box<[u8]>)],
        user: Permissions<'_>,
    ) -> Option<Lifted> {
        let (current, foreign) = (self.policy_of(name), self.foreign_matches(name, user));
        let (mut wanted, mut ceiling) = (Policy::clone(&current), Policy::DEFAULT);
        values.iter().for_each(|(field, value)| _ = wanted.set(*field, value));
        foreign.iter().for_each(|found| found.apply(&mut ceiling));
        let loosened = values.iter().map(|(field, _)| *field).find_map(|field| {
            // An operator may have given the name a looser value, which its user may keep.
            if !is_looser(field, &wanted, &ceiling) || !is_looser(field, &wanted, &current) {
                return None;
            }
            // A longer burst loosens the rates too.
            let related = match field {
                PolicyField::Burst if ceiling.rate != Rate::NONE => PolicyField::Rate,
                PolicyField::Burst if ceiling.cost_rate != Rate::NONE => PolicyField::CostRate,
                field => field,
            };
            let source =
                foreign.iter().rfind(|found| found.entry.value(related.name().as_bytes()).is_some())?;
            Some(Lifted { field: related, name: source.name() })
        });
        loosened
            .or_else(|| self.foreign_shared_limit(name, user).filter(|_| wanted.limit != current.limit))
            .or_else(|| self.foreign_root(name, user).filter(|_| wanted.weight > current.weight))
    }

    /// Returns the outermost budget of a name, if it is foreign. A higher weight would take from its other customers.
    fn foreign_root(&self, name: &[u8], user: Permissions<'_>) -> Option<Lifted> {
        let task = parents_of(name).next().unwrap_or(split(name).0);
        let root = self.policy_of(task).limit.0.as_deref().unwrap_or(task).to_vec();
        (root != split(name).0 && !(user.may_manage)(&root))
            .then_some(Lifted { field: PolicyField::Weight, name: root })
    }
}

/// Whether a field is a limit, and admits more in `one` than in `other`.
fn is_looser(field: PolicyField, one: &Policy, other: &Policy) -> bool {
    // 0 is unlimited.
    let exceeds = |one: u64, other: u64| other != 0 && (one == 0 || one > other);
    let is_faster = |one: Rate, other: Rate| {
        exceeds(u64::from(one.jobs) * u64::from(other.per), u64::from(other.jobs) * u64::from(one.per))
    };
    match field {
        PolicyField::Rate => is_faster(one.rate, other.rate),
        PolicyField::CostRate => is_faster(one.cost_rate, other.cost_rate),
        PolicyField::Burst => one.burst.millis() > other.burst.millis(),
        PolicyField::InFlight => exceeds(one.in_flight.into(), other.in_flight.into()),
        PolicyField::GroupInFlight => exceeds(one.group_in_flight.into(), other.group_in_flight.into()),
        PolicyField::MaxLength => exceeds(one.max_length.into(), other.max_length.into()),
        PolicyField::MaxBytes => exceeds(one.max_bytes.0, other.max_bytes.0),
        _ => false,
    }
}
