//! LIMIT TAKE and LIMIT CHARGE, which draw on budgets without a job.
//!
//! The node forwards the command to the budgets' coordinator, and never sends it again. A lost reply thus wastes some of a
//! budget, but cannot exceed it.

use super::allowance::allowance_of;
use super::pace::{self, Records};
use crate::bus::{LimitAnswer, Message};
use crate::engine::api::request::LimitRequest;
use crate::engine::api::{ClientId, Effects, Refusal, Reply};
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::runtime::gather::Gathered;
use crate::engine::runtime::{QueueId, WaitsFor};
use crate::engine::store::budgets::Terms;
use crate::engine::store::queue::limiter::REPORT_TIME;
use crate::engine::store::queue::limits::{Amount, Draws};
use crate::engine::store::{Cost, Purpose};
use crate::types::{LimitAct, Meter, Millis, NodeIndex, NodeSet};

/// How long a client waits for the coordinator.
const TIMEOUT: Millis = Millis(1000);
/// The budgets that a tenant creates by this command take at most this fraction of its `tenant-max-bytes`.
const TENANT_QUOTA_DIVISOR: u64 = 4;

impl Delivery {
    /// Handles the command, and replies now or when the coordinator has answered.
    pub(crate) fn limit_command(
        &mut self,
        local: &mut Local,
        client: ClientId,
        request: LimitRequest<'_>,
        out: &mut Effects,
    ) {
        let LimitRequest { name, act } = request;
        let policies = &local.store.queues.policies;
        let draws = policies.draws_of(name);
        let is_take = matches!(act, LimitAct::Take { .. });
        if !(draws.have(Meter::CostRate) || (is_take && draws.have(Meter::Rate))) {
            return out.reply(client, Reply::Refused(Refusal::NoSuchLimit));
        } else if is_take && policies.policy_of(name).pause.output {
            return out.reply(client, Reply::Refused(Refusal::LimitPaused));
        }
        let Some(coordinator) = coordinator_of(local, &draws) else {
            let answer = self.apply_limit_act(local, name, &draws, act, out);
            return out.reply(client, reply_for(answer));
        };
        let (asked, deadline) = (NodeSet::only(coordinator), local.store.now + TIMEOUT);
        let request_id = self.limit_commands.begin(client, asked, asked, deadline);
        local.rt.blocked.insert(client, WaitsFor::Nodes);
        local.store.agenda.work_by(deadline);
        pace::resend(local, &draws, Records::OfSlowRates, asked, out);
        local.nodes.send_if_supported(
            asked,
            &Message::AskLimit { request_id, name: name.to_vec().into(), act },
            out,
        );
    }

    /// Handles ASKLIMIT.
    pub(super) fn ask_limit(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        request_id: u64,
        name: &[u8],
        act: LimitAct,
        out: &mut Effects,
    ) {
        let draws = local.store.queues.policies.draws_of(name);
        // The nodes will soon agree on the policy and the coordinator. A charge is kept, in case that is this node.
        let is_unsure = draws.root().is_none() || coordinator_of(local, &draws).is_some();
        let answer = match act {
            LimitAct::Take { .. } if is_unsure => LimitAnswer::RetryIn(REPORT_TIME),
            _ => self.apply_limit_act(local, name, &draws, act, out),
        };
        local.nodes.send_if_supported(NodeSet::only(sender), &Message::Limited { request_id, answer }, out);
    }

    /// Handles LIMITED.
    pub(super) fn limited(
        &mut self,
        local: &mut Local,
        request_id: u64,
        answer: LimitAnswer,
        out: &mut Effects,
    ) {
        if let Some(Gathered::Complete(client) | Gathered::Partial(client, _)) =
            self.limit_commands.close(request_id)
        {
            local.rt.blocked.answer(client, reply_for(answer), out);
        }
    }

    /// Answers the clients whose coordinator has not.
    pub(in crate::engine::delivery) fn time_out_limit_commands(
        &mut self,
        local: &mut Local,
        out: &mut Effects,
    ) {
        while let Some(Gathered::Complete(client) | Gathered::Partial(client, _)) =
            self.limit_commands.pop_overdue(local.store.now)
        {
            local.rt.blocked.answer(client, Reply::Refused(Refusal::LimitUnanswered), out);
        }
    }

    fn apply_limit_act(
        &mut self,
        local: &mut Local,
        name: &[u8],
        draws: &Draws,
        act: LimitAct,
        out: &mut Effects,
    ) -> LimitAnswer {
        let (now, bytes) = (local.store.now, local.store.queues.budgets.bytes_to_open(draws));
        if bytes > 0 && local.store.check_node(Purpose::Settings, Cost::settings(bytes)).is_err() {
            return LimitAnswer::OutOfMemory;
        }
        let policy = local.store.queues.policies.policy_of(name);
        if let Some(tenant) = policy.tenants.last().filter(|_| policy.tenant_max_bytes.0 > 0) {
            let most = (policy.tenant_max_bytes.0 / TENANT_QUOTA_DIVISOR) as usize;
            if !local.store.queues.budgets.open_for_tenant(draws, tenant, most, now) {
                return LimitAnswer::TenantFull;
            }
        }
        let allowance = allowance_of(local, name, draws, false);
        let terms = Terms { queue_id: QueueId::NONE, draws, share: allowance.share, now };
        let paces = pace::resume(local, draws);
        let budgets = &mut local.store.queues.budgets;
        let answer = match act {
            LimitAct::Take { cost, within } => {
                let call = Amount::call(1, cost);
                match budgets.ready_at(terms, call).max(allowance.from).since(now) {
                    wait if wait > within => LimitAnswer::RetryIn(wait),
                    wait => {
                        budgets.grant(terms, call);
                        LimitAnswer::Reserved(wait)
                    }
                }
            }
            LimitAct::Charge { cost } => {
                budgets.correct(terms, Amount { cost, ..Amount::default() });
                LimitAnswer::Charged
            }
        };
        pace::record_changes(local, draws, paces, out);
        self.wake_queues(&mut local.store);
        answer
    }
}

/// Returns the coordinator of these budgets, unless it is this node.
fn coordinator_of(local: &Local, draws: &Draws) -> Option<NodeIndex> {
    local.coordinator_of_name(draws.root()?).filter(|node| *node != NodeIndex::MYSELF)
}

fn reply_for(answer: LimitAnswer) -> Reply {
    match answer {
        LimitAnswer::Reserved(wait) => Reply::Int(wait.0.min(i64::MAX.cast_unsigned()).cast_signed()),
        LimitAnswer::RetryIn(wait) => Reply::Refused(Refusal::Limited(wait)),
        LimitAnswer::Charged => Reply::Ok,
        LimitAnswer::TenantFull => Reply::Refused(Refusal::TenantOverheadFull),
        LimitAnswer::OutOfMemory => Reply::Refused(Refusal::OutOfMemory),
    }
}
