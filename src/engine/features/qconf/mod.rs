//! QCONF and PAUSE: the commands that read and change queue policies.

pub(crate) mod gossip;

use crate::engine::api::effect::Effects;
use crate::engine::api::policy::PolicyField;
use crate::engine::api::policy::binding::BIND;
use crate::engine::api::policy::purge::is_of_purge;
use crate::engine::api::reply::{Refusal, Reply};
use crate::engine::api::request::{PauseState, QConf};
use crate::engine::store::Store;
use crate::engine::store::policy::map::{Source, is_of_schedule};

/// QCONF.
pub(crate) fn qconf(store: &mut Store, request: QConf<'_>, out: &mut Effects) -> Reply {
    match request {
        QConf::Set { queue, values } => {
            if !store.queues.policies.has_room(queue, &values) {
                return Reply::Refused(Refusal::PoliciesFull);
            }
            let values =
                values.into_iter().map(|(field, value)| (field.name().as_bytes().into(), Some(value)));
            store.change_policy(queue, values.collect(), out);
            store.store_policies(out);
            Reply::Ok
        }
        QConf::Del { queue, fields } => {
            let mut known = store.queues.policies.fields_of(queue);
            if fields.is_empty() {
                // Else jobs that were purged could come back.
                known.retain(|known| !is_of_purge(known));
                // Else the users of a tenant could lift its limits.
                known.retain(|known| {
                    PolicyField::named(known).is_none_or(|field| !PolicyField::OF_TENANTS.contains(&field))
                });
                // QUNBIND does that.
                known.retain(|known| !known.starts_with(BIND));
            } else {
                known.retain(|known| fields.iter().any(|field| field.name().as_bytes() == &**known));
            }
            let count = known.len() as i64;
            store.change_policy(queue, known.into_iter().map(|field| (field, None)).collect(), out);
            store.store_policies(out);
            Reply::Int(count)
        }
        QConf::Get { queue, fields } => {
            let fields = if fields.is_empty() { PolicyField::ALL } else { &fields };
            let found = store.queues.policies.explain(queue, fields);
            let rows = fields.iter().zip(found);
            Reply::Words(
                rows.map(|(field, (value, source))| vec![field.name().into(), value, source.text()])
                    .collect(),
            )
        }
        QConf::List => {
            let rows = store.queues.policies.rows().into_iter();
            let rows = rows.filter(|row| {
                row.stamp.is_some() && !is_of_schedule(&row.field) && !row.field.starts_with(BIND)
            });
            let rows = rows.filter_map(|row| {
                Some(vec![row.queue.into_vec(), row.field.into_vec(), row.value?.into_vec()])
            });
            Reply::Words(rows.collect())
        }
    }
}

/// PAUSE: replaces the queue's state, or just tells it.
pub(crate) fn pause(
    store: &mut Store,
    name: &[u8],
    change: Option<PauseState>,
    broadcast: bool,
    out: &mut Effects,
) -> Reply {
    let Some(state) = change else {
        return Reply::Pause(store.queues.policies.told(name).pause);
    };
    if broadcast {
        // An open queue needs no entry, unless there is one that closes it with others.
        let needs_none =
            state == PauseState::NONE && store.queues.policies.inherited(name).pause == PauseState::NONE;
        let value: Option<Box<[u8]>> = (!needs_none).then(|| state.word().as_bytes().into());
        let field = PolicyField::Pause;
        if !store.queues.policies.has_room(name, &[(field, value.clone().unwrap_or_default())]) {
            return Reply::Refused(Refusal::PoliciesFull);
        }
        store.change_policy(name, vec![(field.name().as_bytes().into(), value)], out);
    } else {
        store.pause_here(name, state);
    }
    store.storing_policies.at_once();
    Reply::Pause(state)
}

impl Source {
    /// How QCONF GET says it.
    fn text(self) -> Vec<u8> {
        match self {
            Source::Default => b"default".to_vec(),
            Source::SetFor(name) => [&b"set for "[..], &name].concat(),
            Source::PausedHere(name) => [&b"paused on this node: "[..], &name].concat(),
        }
    }
}
