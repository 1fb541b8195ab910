//! LIMIT TAKE and LIMIT CHARGE, which draw on budgets without a job, and LIMIT GET.
//!
//! The node forwards the command to the budgets' coordinator, and never sends it again. A lost reply thus wastes some of a
//! budget, but cannot exceed it.

use super::allowance::allowance_of;
use super::pace::{self, Records};
use super::report;
use crate::bus::{LimitAnswer, Message};
use crate::engine::api::request::LimitRequest;
use crate::engine::api::{ClientId, Effects, Refusal, Reply};
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::runtime::gather::Gathered;
use crate::engine::runtime::{QueueId, WaitsFor};
use crate::engine::store::budgets::Terms;
use crate::engine::store::queue::limits::Draws;
use crate::engine::store::queue::series::REPORT_TIME;
use crate::engine::store::{Cost, Purpose, Store};
use crate::types::{Amount, LimitAct, Meter, Millis, NodeIndex, NodeSet};

/// How long a client waits for the coordinator.
const TIMEOUT: Millis = Millis(1000);
/// The budgets that a tenant creates by this command take at most this fraction of its `tenant-max-bytes`.
const TENANT_QUOTA_DIVISOR: u64 = 4;

/// A client that waits for a coordinator.
#[derive(Debug)]
pub(in crate::engine::delivery) struct Caller {
    client: ClientId,
    name: Box<[u8]>,
}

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
        let (policies, draws) = (&local.store.queues.policies, draws_for(&local.store, name, act));
        let has_rate = draws.have(Meter::Rate) || draws.have(Meter::CostRate);
        let refusal = match act {
            LimitAct::Take { .. } if !has_rate => Some(Refusal::NoSuchLimit),
            LimitAct::Take { .. } => policies.policy_of(name).pause.output.then_some(Refusal::LimitPaused),
            LimitAct::Charge { .. } => (!draws.have(Meter::CostRate)).then_some(Refusal::NoSuchLimit),
            LimitAct::Get if draws.root().is_none() && !policies.is_shared_limit(name) => {
                return out.reply(client, Reply::NoSuchQueue);
            }
            LimitAct::Get => None,
        };
        if let Some(refusal) = refusal {
            return out.reply(client, Reply::Refused(refusal));
        }
        let Some(coordinator) = coordinator_of(local, name, &draws) else {
            let answer = self.apply_limit_act(local, name, &draws, act, out);
            return out.reply(client, reply_for(&local.store, name, answer));
        };
        if act == LimitAct::Get && local.nodes.runs_last_release(coordinator) {
            return out.reply(client, Reply::Refused(Refusal::MemberTooOld));
        }
        let (asked, deadline) = (NodeSet::only(coordinator), local.store.now + TIMEOUT);
        let request_id =
            self.limit_commands.begin(Caller { client, name: name.into() }, asked, asked, deadline);
        local.rt.blocked.insert(client, WaitsFor::Nodes);
        local.store.agenda.work_by(deadline);
        pace::resend(local, &draws, Records::Lasting, asked, out);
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
        let draws = draws_for(&local.store, name, act);
        // The nodes will soon agree on the policy and the coordinator. A charge is kept, in case that is this node.
        let is_unsure = draws.root().is_none() || coordinator_of(local, name, &draws).is_some();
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
        if let Some(Gathered::Complete(caller) | Gathered::Partial(caller, _)) =
            self.limit_commands.close(request_id)
        {
            local.rt.blocked.answer(caller.client, reply_for(&local.store, &caller.name, answer), out);
        }
    }

    /// Answers the clients whose coordinator has not.
    pub(in crate::engine::delivery) fn time_out_limit_commands(
        &mut self,
        local: &mut Local,
        out: &mut Effects,
    ) {
        while let Some(Gathered::Complete(caller) | Gathered::Partial(caller, _)) =
            self.limit_commands.pop_overdue(local.store.now)
        {
            local.rt.blocked.answer(caller.client, Reply::Refused(Refusal::LimitUnanswered), out);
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
        let now = local.store.now;
        if act != LimitAct::Get
            && let Err(refusal) = open_budgets(&mut local.store, name, draws)
        {
            return refusal;
        }
        let allowance = allowance_of(local, name, draws, false);
        let terms = Terms { queue_id: QueueId::NONE, draws, share: allowance.share, now };
        // GET must work on a full node, and creates no budget for the name of a customer who has none.
        if act == LimitAct::Get && local.store.queues.budgets.bytes_to_open(draws) > 0 {
            return LimitAnswer::Use(Box::new(report::use_of(&mut local.store, name, terms)));
        }
        let paces = pace::resume(local, draws);
        let budgets = &mut local.store.queues.budgets;
        let answer = match act {
            LimitAct::Take { cost, within } => {
                let call = Amount::call(1, cost);
                match budgets.ready_at(terms, call).max(allowance.from).since(now) {
                    wait if wait > within => LimitAnswer::RetryIn(wait),
                    wait => {
                        budgets.reserve(terms, call);
                        LimitAnswer::Reserved(wait)
                    }
                }
            }
            LimitAct::Charge { cost } => {
                budgets.charge_cost(terms, cost);
                LimitAnswer::Charged
            }
            LimitAct::Get => LimitAnswer::Use(Box::new(report::use_of(&mut local.store, name, terms))),
        };
        pace::record_changes(local, draws, paces, out);
        self.wake_queues(&mut local.store);
        answer
    }
}

/// Checks that there is memory for the budgets of a name, and creates those of a tenant.
fn open_budgets(store: &mut Store, name: &[u8], draws: &Draws) -> Result<(), LimitAnswer> {
    let bytes = store.queues.budgets.bytes_to_open(draws);
    if bytes > 0 && store.check_node(Purpose::Settings, Cost::settings(bytes)).is_err() {
        return Err(LimitAnswer::OutOfMemory);
    }
    let policy = store.queues.policies.policy_of(name);
    let most = (policy.tenant_max_bytes.0 / TENANT_QUOTA_DIVISOR) as usize;
    match policy.tenants.last().filter(|_| policy.tenant_max_bytes.0 > 0) {
        Some(tenant) if !store.queues.budgets.open_for_tenant(draws, tenant, most, store.now) => {
            Err(LimitAnswer::TenantFull)
        }
        _ => Ok(()),
    }
}

fn draws_for(store: &Store, name: &[u8], act: LimitAct) -> Draws {
    match act {
        LimitAct::Take { .. } => store.queues.policies.draws_of_caller(name),
        LimitAct::Charge { .. } | LimitAct::Get => store.queues.policies.draws_of(name),
    }
}

/// Returns the coordinator of the budgets of `name`, unless it is this node.
fn coordinator_of(local: &Local, name: &[u8], draws: &Draws) -> Option<NodeIndex> {
    local.coordinator_of_name(draws.root().unwrap_or(name)).filter(|node| *node != NodeIndex::MYSELF)
}

fn reply_for(store: &Store, name: &[u8], answer: LimitAnswer) -> Reply {
    match answer {
        LimitAnswer::Reserved(wait) => Reply::Int(wait.0.min(i64::MAX.cast_unsigned()).cast_signed()),
        LimitAnswer::RetryIn(wait) => Reply::Refused(Refusal::Limited(wait)),
        LimitAnswer::Charged => Reply::Ok,
        LimitAnswer::Use(usage) => report::details_of(store, name, *usage),
        LimitAnswer::TenantFull => Reply::Refused(Refusal::TenantOverheadFull),
        LimitAnswer::OutOfMemory => Reply::Refused(Refusal::OutOfMemory),
    }
}
