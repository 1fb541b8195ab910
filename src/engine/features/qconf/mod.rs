//! QCONF and PAUSE: the commands that read and change queue policies.
//!
//! The policy map has a size limit. *Urgent* changes may use a reserve beyond that limit, so that operators can relieve
//! a full node. Schedules, topic bindings and purges are stored in the same map. Its rows are divided into
//! *partitions*, and a *digest* is a hash of rows.

pub(crate) mod deletions;
pub(crate) mod gossip;
pub(crate) mod publish;
pub(crate) mod resuming;
pub(crate) mod transfers;

use crate::engine::api::policy::binding::is_binding_field;
use crate::engine::api::policy::declaration::{DECLARED, Declaration};
use crate::engine::api::policy::purge::is_purge_field;
use crate::engine::api::policy::values::QueueOrder;
use crate::engine::api::request::topics::TopicRequest;
use crate::engine::api::request::{QConf, QueueRequest};
use crate::engine::api::schedule::CronRequest;
use crate::engine::api::{Effects, PauseState, Policy, PolicyField, Refusal, Reply, Request};
use crate::engine::features::topics;
use crate::engine::local::Local;
use crate::engine::local::policies::FieldValue;
use crate::engine::store::policy::map::timed_pauses::{is_of_timed_pause, timed_pause_fields};
use crate::engine::store::policy::map::topic_pauses::is_pause_mark;
use crate::engine::store::policy::map::{
    PolicyMap, Resumption, SCHEDULE_FIELDS, Source, VALUE_BYTES, is_of_schedule,
};
use crate::engine::store::{Cost, Purpose, Store};
use crate::types::Millis;
use crate::types::value::Value as _;

/// QCONF.
pub(crate) fn qconf(local: &mut Local, request: QConf<'_>, out: &mut Effects) -> Reply {
    match request {
        QConf::Set { queue, values } => {
            if let Err(why) = check_values(&local.store, queue, &values) {
                return Reply::Refused(why);
            }
            let (resuming, others): (Vec<_>, Vec<_>) =
                values.into_iter().partition(|value| resumes(std::slice::from_ref(value)));
            let others =
                others.into_iter().map(|(field, value)| (field.name().as_bytes().into(), Some(value)));
            if resuming.is_empty() {
                publish::change_policy(local, queue, others.collect(), out);
            } else {
                let values = others.chain(end_of_timed_pauses(&local.store, queue)).collect();
                publish::resume(local, queue, Resumption::Lasting, values, out);
            }
            local.save_policies(out);
            Reply::Ok
        }
        QConf::Del { queue, fields } => delete(local, queue, &fields, out),
        QConf::DelDeclared { queue } => {
            let exists = local.store.queues.policies.value(queue, DECLARED).is_some();
            if exists {
                publish::change_policy(local, queue, vec![(DECLARED.into(), None)], out);
                local.save_policies(out);
            }
            Reply::Int(exists.into())
        }
        QConf::Get { queue, fields } if fields.is_empty() => {
            let mut reply = get(&local.store, queue, PolicyField::ALL, out);
            if let (Reply::Words(rows), Some((task, Declaration { cost: Some(cost), .. }))) =
                (&mut reply, local.store.queues.policies.declaration_of(queue))
            {
                rows.push(vec![b"cost".into(), cost.show(), Source::DeclaredFor(task).text()]);
            }
            reply
        }
        QConf::Get { queue, fields } => get(&local.store, queue, &fields, out),
        QConf::List => {
            let rows = local.store.queues.policies.rows();
            let rows = rows.filter(|row| {
                // A row without a stamp applies only to this node.
                row.stamp.is_some()
                    && !is_of_schedule(row.field)
                    && !is_binding_field(row.field)
                    && !is_pause_mark(row.field)
                    && row.field != DECLARED
            });
            let rows = rows.filter_map(|row| {
                let value = if publish::is_pause(row.field) {
                    row.value?.to_ascii_lowercase()
                } else {
                    row.value?.to_vec()
                };
                Some(vec![row.queue.into_owned(), row.field.to_vec(), value])
            });
            Reply::Words(rows.collect())
        }
    }
}

/// Checks that the values of a QCONF SET would act, and that the policy map has space for them.
fn check_values(store: &Store, name: &[u8], values: &[(PolicyField, Box<[u8]>)]) -> Result<(), Refusal> {
    topics::ignored_settings::check_values(store, name, values)?;
    let mut policy = Policy::clone(&store.queues.policies.policy_of(name));
    values.iter().for_each(|(field, value)| _ = policy.set(*field, value));
    let changes_order =
        values.iter().any(|(field, _)| matches!(field, PolicyField::Order | PolicyField::Aging));
    if changes_order && policy.order == QueueOrder::Lifo && !policy.aging.is_zero() {
        return Err(Refusal::AgingWithLifo);
    }
    if values.iter().any(|(field, _)| *field == PolicyField::Limit) {
        check_shared_limit(&store.queues.policies, name, policy.limit.0.as_deref())?;
    }
    if has_capacity_for_values(store, name, values) { Ok(()) } else { Err(Refusal::PoliciesFull) }
}

/// Checks a new value of `limit`. All queues that share any budget must have one outermost budget, which decides their coordinator.
fn check_shared_limit(policies: &PolicyMap, name: &[u8], limit: Option<&[u8]>) -> Result<(), Refusal> {
    let has_other_limit =
        |limit| policies.policy_of(limit).limit.0.as_deref().is_some_and(|next| next != limit);
    match limit.filter(|limit| *limit != name) {
        _ if name.contains(&b'/') => Err(Refusal::LimitOfPartition),
        Some(limit)
            if has_other_limit(limit) || policies.names_with_limit(name).any(|user| **user != *name) =>
        {
            Err(Refusal::LimitOfLimit)
        }
        // With a misspelt name, the queue would have no limit.
        Some(limit) if !policies.is_shared_limit(limit) => Err(Refusal::UnknownLimit),
        _ => Ok(()),
    }
}

/// Handles QCONF GET. The size of the reply is checked first, because a field may be named many times and its source
/// may be a long name.
fn get(store: &Store, queue: &[u8], fields: &[PolicyField], out: &mut Effects) -> Reply {
    /// The vectors of a row.
    const ROW_BYTES: usize = 4 * size_of::<Vec<u8>>();
    let mut distinct = Vec::new();
    let mut place_of = |field: &PolicyField| {
        distinct.iter().position(|known| known == field).unwrap_or_else(|| {
            distinct.push(*field);
            distinct.len() - 1
        })
    };
    let places: Vec<usize> = fields.iter().map(&mut place_of).collect();
    let found = distinct.iter().zip(store.queues.policies.explain(queue, &distinct));
    let rows: Vec<Vec<Vec<u8>>> =
        found.map(|(field, (value, source))| vec![field.name().into(), value, source.text()]).collect();
    if !out.fits_reply(places.iter().map(|at| ROW_BYTES + rows[*at].iter().map(Vec::len).sum::<usize>())) {
        return Reply::Refused(Refusal::ReplyTooLarge);
    }
    Reply::Words(places.iter().map(|at| rows[*at].clone()).collect())
}

/// Handles QCONF DEL. Replies with the number of deleted values that this node had.
fn delete(local: &mut Local, queue: &[u8], fields: &[PolicyField], out: &mut Effects) -> Reply {
    let is_deleted = |name: &[u8]| {
        if !fields.is_empty() {
            return fields.iter().any(|field| {
                field.name().as_bytes() == name || (*field == PolicyField::Pause && is_of_timed_pause(name))
            });
        }
        // Purges, tenant limits and bindings are kept: purged jobs must not return, a tenant's users must not lift its
        // limits, and bindings are removed with QUNBIND. The marks of a pause stay, since a local pause may too.
        // A declaration belongs to the workers.
        !is_purge_field(name)
            && !is_pause_mark(name)
            && PolicyField::named(name).is_none_or(|field| !PolicyField::OF_TENANTS.contains(&field))
            && !is_binding_field(name)
            && name != DECLARED
    };
    let mut names = local.store.queues.policies.fields_of(queue);
    names.retain(|name| is_deleted(name));
    let count = names.len() as i64;
    if deletes_unknown_values(local, queue) {
        let all = PolicyField::ALL.iter().map(|field| field.name().as_bytes());
        names.extend(all.filter(|name| is_deleted(name)).map(Box::from));
        names.sort();
        names.dedup();
    }
    publish::change_policy(local, queue, names.into_iter().map(|name| (name, None)).collect(), out);
    local.save_policies(out);
    Reply::Int(count)
}

/// Handles PAUSE: sets the queue's pause state if `change` is given, and replies with the state.
pub(crate) fn pause(
    local: &mut Local,
    name: &[u8],
    change: Option<PauseState>,
    broadcast: bool,
    out: &mut Effects,
) -> Reply {
    let Some(state) = change else {
        return Reply::Pause(local.store.queues.policies.policy_of(name).own_pause());
    };
    let ended = if state == PauseState::NONE { end_of_timed_pauses(&local.store, name) } else { Vec::new() };
    if !broadcast {
        local.policies.set_local_pause(&mut local.store, name, state);
        let mark = topics::pauses::mark_of_local_pause(local, name, state);
        publish::change_policy(local, name, ended.into_iter().chain(mark).collect(), out);
    } else if state == PauseState::NONE {
        publish::resume(local, name, Resumption::Plain, ended, out);
    } else {
        let (field, value) = (PolicyField::Pause, state.word().as_bytes());
        if !has_capacity_for_values(&local.store, name, &[(field, value.into())]) {
            return Reply::Refused(Refusal::PoliciesFull);
        }
        publish::change_policy(local, name, vec![(field.name().as_bytes().into(), Some(value.into()))], out);
    }
    local.policies.save_now();
    Reply::Pause(local.store.queues.policies.policy_of(name).own_pause())
}

/// Handles PAUSE … FOR. An existing pause that ends later is kept, so that workers which report the same limit do not
/// shorten each other's pauses.
pub(crate) fn pause_for(
    local: &mut Local,
    name: &[u8],
    state: PauseState,
    span: Millis,
    out: &mut Effects,
) -> Reply {
    let (policies, end) = (&local.store.queues.policies, local.store.wall_now() + span);
    if !policies.has_urgent_capacity_for(timed_growth(local, name, state, span)) {
        return Reply::Refused(Refusal::PoliciesFull);
    }
    let fields = timed_pause_fields(state, local.nodes.me())
        .filter(|field| policies.pause_end(name, field) < Some(end));
    let values = fields.map(|field| (field, Some(end.show().into()))).collect();
    publish::change_policy(local, name, values, out);
    Reply::Pause(local.store.queues.policies.policy_of(name).own_pause())
}

/// Returns how many bytes a timed pause adds to the policy map.
fn timed_growth(local: &Local, name: &[u8], state: PauseState, span: Millis) -> usize {
    let end = (local.store.wall_now() + span).show();
    timed_pause_fields(state, local.nodes.me())
        .map(|field| local.store.queues.policies.growth(name, &field, &end))
        .sum()
}

/// The deletions that end the timed pauses of a name.
fn end_of_timed_pauses(store: &Store, name: &[u8]) -> Vec<FieldValue> {
    store.queues.policies.timed_pauses_of(name).into_iter().map(|field| (field, None)).collect()
}

/// Whether the policy map has space for these values. A queue can always be resumed, and a full map still accepts
/// pauses and changes of existing values.
fn has_capacity_for_values(store: &Store, name: &[u8], values: &[(PolicyField, Box<[u8]>)]) -> bool {
    let (policies, bytes) = (&store.queues.policies, growth(store, name, values));
    resumes(values)
        || policies.has_capacity_for(bytes)
        || (are_urgent(store, name, values) && policies.has_urgent_capacity_for(bytes))
}

/// Whether the values only set the pause state or replace existing values.
fn are_urgent(store: &Store, name: &[u8], values: &[(PolicyField, Box<[u8]>)]) -> bool {
    values.iter().all(|(field, _)| {
        *field == PolicyField::Pause || store.queues.policies.value(name, field.name().as_bytes()).is_some()
    })
}

/// Checks that the node has memory for what a request stores. Small pauses and changes of existing values are exempt,
/// because operators use them to relieve a full node.
pub(crate) fn check_memory(local: &Local, request: &Request<'_>) -> Result<(), Refusal> {
    const SMALL: usize = 1024;
    let Some(stored) = stored_by(local, request) else { return Ok(()) };
    let is_urgent = match request {
        Request::Queue(QueueRequest::QConf(QConf::Set { queue, values })) => {
            are_urgent(&local.store, queue, values)
        }
        _ => matches!(request, Request::Queue(QueueRequest::Pause { .. } | QueueRequest::PauseFor { .. })),
    };
    match local.store.check_node(Purpose::Settings, stored.cost()) {
        Err(_) if is_urgent && stored.bytes <= SMALL => Ok(()),
        Err(_) if !local.store.queues.policies.has_capacity_for(stored.bytes) => Err(Refusal::PoliciesFull),
        room => room,
    }
}

/// Whether the values do nothing but resume a queue.
fn resumes(values: &[(PolicyField, Box<[u8]>)]) -> bool {
    values
        .iter()
        .all(|(field, value)| *field == PolicyField::Pause && **value == *PauseState::NONE.word().as_bytes())
}

/// Returns how many bytes the values add to the policy map.
fn growth(store: &Store, name: &[u8], values: &[(PolicyField, Box<[u8]>)]) -> usize {
    values
        .iter()
        .map(|(field, value)| store.queues.policies.growth(name, field.name().as_bytes(), value))
        .sum()
}

/// What a request adds to the policy map.
pub(crate) struct Stored<'a> {
    pub(crate) name: &'a [u8],
    /// About how many bytes of rows.
    pub(crate) bytes: usize,
}

impl Stored<'_> {
    pub(crate) fn cost(&self) -> Cost {
        Cost::settings(PolicyMap::heap_bytes_for(self.bytes))
    }
}

/// Returns what a request takes of the memory and of its user's share of the policy map, or `None` if it needs neither.
///
/// Resuming or purging needs neither if the queue exists, or if the request replaces a value.
pub(crate) fn stored_by<'a>(local: &Local, request: &'a Request<'a>) -> Option<Stored<'a>> {
    let policies = &local.store.queues.policies;
    // Whether a resume or a purge is free: it replaces a value, or it concerns existing queues and fits in the map.
    let relieves = |name: &[u8], field: Option<PolicyField>, has_room: bool| {
        field.is_some_and(|field| policies.value(name, field.name().as_bytes()).is_some())
            || (has_room
                && (local.store.queues.find(name).is_some() || !local.store.queues.matching(name).is_empty()))
    };
    let of_values = |name: &[u8], values: &[(PolicyField, Box<[u8]>)]| {
        if resumes(values) && relieves(name, Some(PolicyField::Pause), policies.has_capacity_for_resuming()) {
            0
        } else {
            growth(&local.store, name, values)
        }
    };
    let (name, bytes) = match request {
        Request::Queue(QueueRequest::QConf(QConf::Set { queue, values })) => {
            (*queue, of_values(queue, values))
        }
        Request::Queue(QueueRequest::Pause { queue, change: Some(state), broadcast: false })
            if !policies.needs_local_pause(queue, *state) =>
        {
            return None;
        }
        Request::Queue(QueueRequest::Pause { queue, change: Some(state), .. }) => {
            (*queue, of_values(queue, &[(PolicyField::Pause, state.word().as_bytes().into())]))
        }
        Request::Queue(QueueRequest::PauseFor { queue, state, span }) => {
            (*queue, timed_growth(local, queue, *state, *span))
        }
        Request::Queue(QueueRequest::QPurge { queue, filter })
            if !relieves(
                queue,
                filter.is_none().then_some(PolicyField::PurgedUntil),
                policies.has_capacity_for_purges(),
            ) =>
        {
            (*queue, row(queue, filter.as_deref().map_or(0, |filter| filter.text().len())))
        }
        Request::Queue(QueueRequest::ReleaseKeys { queue }) if !policies.has_capacity_for_purges() => {
            (*queue, row(queue, 0))
        }
        Request::Queue(QueueRequest::Topic(TopicRequest::Bind { topic, queue, filter }, binder)) => (
            *topic,
            topics::growth(
                &local.store,
                topic,
                &topics::binding(&local.store, topic, queue, filter.as_ref(), *binder),
            ),
        ),
        // A declaration that replaces another takes little more.
        Request::Queue(QueueRequest::Declare { queue, options })
            if policies.value(queue, DECLARED).is_none() =>
        {
            (*queue, row(queue, options.bytes().len()))
        }
        Request::Queue(QueueRequest::Cron(cron)) => stored_by_cron(policies, cron)?,
        _ => return None,
    };
    (bytes > 0).then_some(Stored { name, bytes })
}

/// Returns the name for which a CRON request stores rows, and about how many bytes.
fn stored_by_cron<'a>(policies: &PolicyMap, request: &'a CronRequest<'a>) -> Option<(&'a [u8], usize)> {
    // The schedule's state and its last run take one row each.
    let rows = |name: &[u8], definition: &[u8]| row(name, definition.len()) + 2 * row(name, 0);
    match request {
        CronRequest::Declare(task) => {
            let new =
                task.schedules.iter().filter(|(name, _)| policies.value(name, SCHEDULE_FIELDS[0]).is_none());
            Some((&task.queue, new.map(|(name, schedule)| rows(name, schedule.bytes())).sum()))
        }
        CronRequest::Set { name, schedule } => Some((name, rows(name, schedule.bytes()))),
        _ => None,
    }
}

/// Returns about how many bytes a row takes whose value has this length.
fn row(name: &[u8], value: usize) -> usize {
    VALUE_BYTES + name.len() + value
}

impl Source {
    /// Returns the text that QCONF GET shows.
    fn text(self) -> Vec<u8> {
        match self {
            Source::Default => b"default".to_vec(),
            Source::SetFor(name) => [&b"set for "[..], &name].concat(),
            Source::DeclaredFor(name) => [&b"declared for "[..], &name].concat(),
            Source::PausedHere(name) => [&b"paused on this node: "[..], &name].concat(),
            Source::PausedUntil(end, name) => {
                [format!("paused until {}: ", end.0).as_bytes(), &name].concat()
            }
        }
    }
}

/// Whether to record the deletion of a value that this node lacks. A joining node does, because it may still receive
/// the value.
pub(super) fn deletes_unknown_values(local: &Local, name: &[u8]) -> bool {
    local.rt.is_joining && local.store.queues.policies.has_capacity_for(name.len())
}
