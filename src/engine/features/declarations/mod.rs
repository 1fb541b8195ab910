//! DECLARE: a worker states the options of its task, and repeats that every few seconds.
//!
//! The declaration is one row of the policy map, apart from the operator's fields. `store/precedence.rs` applies it, and
//! `versions.rs` decides whose declaration counts during a deploy. `schedules/declared.rs` does the same for CRON DECLARE.

pub(crate) mod versions;

use super::qconf::publish;
use crate::engine::api::policy::declaration::DECLARED;
use crate::engine::api::{Effects, Refusal, Reply};
use crate::engine::local::Local;
use crate::types::Extras;
use versions::{Verdict, Version, Versions};

/// The field, among those of schedules, through which versions ask whether the one in force still runs.
const CHALLENGE: &[u8] = b"cron-options-challenge";

/// Runs DECLARE. A repetition by the version in force changes nothing.
pub(crate) fn declare(local: &mut Local, queue: &[u8], options: &Extras<'_>, out: &mut Effects) -> Reply {
    let mut versions = Versions::read(local.store.queues.policies.value(queue, DECLARED));
    if versions.judge(local, queue, CHALLENGE, Version::of([options.bytes()]), out) == Verdict::TakesOver {
        let value = versions.stored_with(options);
        let policies = &local.store.queues.policies;
        if !policies.has_capacity_for(policies.growth(queue, DECLARED, &value)) {
            return Reply::Refused(Refusal::PoliciesFull);
        }
        publish::change_policy(local, queue, vec![(DECLARED.into(), Some(value))], out);
        local.save_policies(out);
    }
    Reply::Ok
}
