//! Draws on rate limits without a job, and reads their use: the client methods for LIMIT.

use std::time::Duration;

use super::jobs::unexpected;
use super::options::duration;
use super::{Client, Error, Fields, Reply, Resend, words};

/// How long a node waits for a limit's coordinator.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(1);

/// A limit's own values and its use, as LIMIT GET describes them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limit {
    /// Its name.
    pub name: Vec<u8>,
    /// The rate of calls, such as `5/30s`, or `None` if unlimited.
    pub rate: Option<String>,
    /// The same for their costs.
    pub cost_rate: Option<String>,
    /// How many calls may run at a time; 0 is no limit.
    pub in_flight: u64,
    /// For how long an idle rate may save up.
    pub burst: Duration,
    /// The size of this name's part of a shared limit.
    pub weight: u64,
    /// The names whose `limit` it is.
    pub tasks: Vec<Vec<u8>>,
    /// What `rate` has saved up, or owes if negative.
    pub rate_level: i64,
    /// The same for `cost_rate`.
    pub cost_level: i64,
    /// The calls that workers are running.
    pub running: u64,
    /// About how many calls jobs and [`Client::take_limit`] have made in the last minute.
    pub calls: i64,
    /// The cost of those calls.
    pub cost: i64,
    /// How many queues run calls, have done so in that minute, or wait.
    pub active_queues: u64,
    /// How many of them wait.
    pub waiting_queues: u64,
    /// The 100 active queues that have used the most.
    pub queues: Vec<LimitQueue>,
}

/// One queue's use of a [`Limit`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LimitQueue {
    /// Its name.
    pub name: Vec<u8>,
    /// The calls that workers are running.
    pub running: u64,
    /// About how many calls it has made in the last minute.
    pub calls: i64,
    /// The cost of those calls.
    pub cost: i64,
    /// Whether a worker has asked for its jobs in vain.
    pub waiting: bool,
}

impl Client {
    /// LIMIT TAKE: reserves a call with this cost outside a job, and returns how long to wait before the call.
    ///
    /// If that is longer than `within`, it reserves nothing, and fails with the code `LIMITED` and an
    /// [`Error::retry_after`]. It is not resent after a lost reply.
    pub fn take_limit(
        &mut self,
        name: impl AsRef<[u8]>,
        cost: u32,
        within: Duration,
    ) -> Result<Duration, Error> {
        let (cost, within) = (cost.to_string(), duration(within));
        let command = words(&[
            b"LIMIT",
            b"TAKE",
            name.as_ref(),
            b"COST",
            cost.as_bytes(),
            b"WITHIN",
            within.as_bytes(),
        ]);
        match self.run(&command, Resend::Unsafe, COORDINATOR_TIMEOUT)? {
            Reply::Integer(millis) if millis >= 0 => Ok(Duration::from_millis(millis.unsigned_abs())),
            reply => Err(unexpected(&command, &reply)),
        }
    }

    /// LIMIT CHARGE: adds `amount` to the cost that a job or [`Client::take_limit`] has used, or refunds it if it is
    /// negative. It is not resent after a lost reply.
    pub fn charge_limit(&mut self, name: impl AsRef<[u8]>, amount: i64) -> Result<(), Error> {
        let command = words(&[b"LIMIT", b"CHARGE", name.as_ref(), amount.to_string().as_bytes()]);
        self.run(&command, Resend::Unsafe, COORDINATOR_TIMEOUT).map(drop)
    }

    /// LIMIT GET: `None` for a name without a limit.
    pub fn limit(&mut self, name: impl AsRef<[u8]>) -> Result<Option<Limit>, Error> {
        let command = words(&[b"LIMIT", b"GET", name.as_ref()]);
        match self.run(&command, Resend::Safe, COORDINATOR_TIMEOUT)? {
            reply if reply.is_nil() => Ok(None),
            reply => Limit::from_reply(&reply).map(Some).ok_or_else(|| unexpected(&command, &reply)),
        }
    }
}

impl Limit {
    fn from_reply(reply: &Reply) -> Option<Limit> {
        let fields = Fields::from_reply(reply)?;
        let count = |name: &str| fields.number(name).map(i64::unsigned_abs);
        let rate = |name: &str| fields.text(name).filter(|text| text != "0");
        let tasks = fields.get("tasks")?.elements()?.iter().map(|task| task.bytes().map(<[u8]>::to_vec));
        let queues = fields.get("queues")?.elements()?.iter().map(LimitQueue::from_reply);
        Some(Limit {
            name: fields.get("name")?.bytes()?.to_vec(),
            rate: rate("rate"),
            cost_rate: rate("cost-rate"),
            in_flight: count("in-flight")?,
            burst: Duration::from_millis(count("burst")?),
            weight: count("weight")?,
            tasks: tasks.collect::<Option<_>>()?,
            rate_level: fields.number("rate-level")?,
            cost_level: fields.number("cost-level")?,
            running: count("running")?,
            calls: fields.number("calls")?,
            cost: fields.number("cost")?,
            active_queues: count("active-queues")?,
            waiting_queues: count("waiting-queues")?,
            queues: queues.collect::<Option<_>>()?,
        })
    }
}

impl LimitQueue {
    fn from_reply(reply: &Reply) -> Option<LimitQueue> {
        let fields = Fields::from_reply(reply)?;
        Some(LimitQueue {
            name: fields.get("name")?.bytes()?.to_vec(),
            running: fields.number("running")?.unsigned_abs(),
            calls: fields.number("calls")?,
            cost: fields.number("cost")?,
            waiting: fields.number("waiting")? == 1,
        })
    }
}
