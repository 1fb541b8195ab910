//! The table that declares all fields of a queue policy. It is the call of `fields!` below.
//!
//! QCONF, the reference page and [`Policy`] are generated from its rows. After adding a row, read the field
//! through `Store::policy_of` where it applies, and regenerate the page: `UPDATE_GOLDEN=1 cargo test --test
//! docs`.

pub(crate) mod binding;
pub(crate) mod declaration;
pub(crate) mod purge;
pub(crate) mod values;

use super::request::PauseState;
use crate::types::extras::{BARRIER, KEEP};
use crate::types::ttl::Ttl;
use crate::types::value::{ByteSize, Value, ValueError, one};
use crate::types::{Extras, Millis, Span32, UnixMillis};
use declaration::Declaration;
use purge::Purge;
use values::{
    Backoff, DEFAULT_BURST, DeadQueue, GroupOrder, Overflow, QueueOrder, Rate, SharedLimit, Unmatched,
};

/// Takes rows of this form:
///
/// ```text
/// /// What it is for. How to choose it.
/// Variant = "name", field: Type = default, check function;
/// ```
///
/// It generates the struct [`Policy`] with a field for each row, the enum [`PolicyField`] that names the
/// fields, and the functions that get and set them by name. `check` is optional, and defaults must be
/// constants.
macro_rules! fields {
    ($(
        $(#[doc = $doc:literal])+
        $variant:ident = $name:literal, $field:ident: $type:ty = $default:expr $(, check $check:path)? ;
    )+) => {
        /// The effective policy of a queue, with a value for each field.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub(crate) struct Policy {
            $( $(#[doc = $doc])+ pub(crate) $field: $type, )+
            /// The purges made by `QPURGE … WHERE`, oldest first. Not a field of QCONF.
            pub(crate) purges: Vec<Purge>,
            /// The names of the tenants that the queue belongs to.
            pub(crate) tenants: Vec<Box<[u8]>>,
            /// Whether any of those tenants has a `tenant-rate`.
            pub(crate) has_tenant_rate: bool,
            /// Whether new jobs need extra work at admission, because their outcomes are retained, they fan
            /// out, or a tenant is charged.
            pub(crate) has_admission_work: bool,
            /// Whether the queue is a partition of a task that has a `rate`, a `cost-rate` or an `in-flight` limit.
            pub(crate) has_task_limit: bool,
            /// What the workers of the queue, or of the task whose partition it is, have declared.
            pub(crate) declared: Option<Declaration>,
        }

        /// The name of a field.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum PolicyField {
            $(
                #[doc = concat!("`", $name, "`")]
                $variant,
            )+
        }

        impl PolicyField {
            /// All fields, in the order of the table.
            pub const ALL: &[PolicyField] = &[$( PolicyField::$variant, )+];

            /// The field's name in QCONF.
            pub const fn name(self) -> &'static str {
                match self {
                    $( PolicyField::$variant => $name, )+
                }
            }

            /// The lines of the field's documentation. The first is a summary.
            pub const fn doc(self) -> &'static [&'static str] {
                match self {
                    $( PolicyField::$variant => &[$($doc),+], )+
                }
            }

            /// Parses a value, and returns the canonical form in which all nodes store it.
            pub fn parse(self, word: &[u8]) -> Result<Box<[u8]>, ValueError> {
                let mut policy = Policy::DEFAULT;
                policy.set(self, word)?;
                Ok(policy.show(self).into())
            }
        }

        impl Policy {
            /// The policy of a queue for which nothing is set.
            pub(crate) const DEFAULT: Policy = Policy {
                $( $field: $default, )+
                purges: Vec::new(),
                tenants: Vec::new(),
                has_tenant_rate: false,
                has_admission_work: false,
                has_task_limit: false,
                declared: None,
            };

            /// Formats the value of `field` for QCONF GET.
            pub(crate) fn show(&self, field: PolicyField) -> Vec<u8> {
                match field {
                    $( PolicyField::$variant => Value::show(&self.$field), )+
                }
            }

            /// Parses `word` and assigns it to `field`. Changes nothing if the value is invalid.
            pub(crate) fn set(&mut self, field: PolicyField, word: &[u8]) -> Result<(), ValueError> {
                match field {
                    $( PolicyField::$variant => {
                        let value = <$type as Value>::parse(&[word])?;
                        $( $check(&value)?; )?
                        self.$field = value;
                    } )+
                }
                Ok(())
            }
        }
    };
}

fields! {
    /// `none`, `in` (reject new jobs), `out` (deliver none) or `all`. `PAUSE … BCAST` also sets it.
    Pause = "pause", pause: PauseState = PauseState::NONE;

    /// Default `RETRY`; 0 is at most once. `default` is a tenth of the TTL, at most five minutes.
    Retry = "retry", retry: Option<Span32> = None;

    /// Default `TTL`. With `none`, jobs do not expire.
    Ttl = "ttl", ttl: Ttl = Ttl::NONE;

    /// Default `REPLICATE`. `default` is 3, or the number of nodes if fewer; with `retry 0` it is 1.
    Replicate = "replicate", replicate: Option<u16> = None, check check_replicas;

    /// Minimum and maximum of the exponential [backoff](../guides/retries-and-dead-letters.md), such as `10s..1h`.
    Backoff = "backoff", backoff: Backoff = Backoff::Default;

    /// Deliveries before a job is dead-lettered. With 0, it is retried until its TTL ends, or without a TTL for a day.
    MaxDeliveries = "max-deliveries", max_deliveries: u32 = 0;

    /// The dead-letter queue. `default` appends `.dead` to the queue's name.
    DeadQueue = "dead-queue", dead_queue: DeadQueue = DeadQueue::Default;

    /// TTL of dead letters. With `none`, they stay until you redrive or delete them.
    DeadTtl = "dead-ttl", dead_ttl: Ttl = Ttl::NONE;

    /// Whether expired jobs are dead-lettered too.
    DeadExpired = "dead-expired", dead_expired: bool = false;

    /// Maximum age of a job for `WORKING`. `default` is half its TTL, or without a TTL twelve hours from each delivery.
    WorkingLimit = "working-limit", working_limit: Option<Span32> = None;

    /// Default `KEEP`: how long a job's outcome and result are retained.
    Keep = "keep", keep: Span32 = Span32::ZERO;

    /// `fifo` or `lifo`, within a priority.
    Order = "order", order: QueueOrder = QueueOrder::Fifo;

    /// Waiting time that raises a job by one priority level; 0 disables it. Not with `lifo`.
    Aging = "aging", aging: Span32 = Span32::ZERO;

    /// Cluster-wide delivery rate, such as `100/s`, `1000/h` or `5/30s`; 0 is unlimited.
    Rate = "rate", rate: Rate = Rate::NONE;

    /// Cluster-wide limit on leased jobs; 0 is unlimited.
    InFlight = "in-flight", in_flight: u32 = 0;

    /// Cluster-wide rate for the `COST` of the delivered jobs, such as `600000/m`; 0 is unlimited.
    CostRate = "cost-rate", cost_rate: Rate = Rate::NONE;

    /// For how long an unused `rate` or `cost-rate` saves up, at least `100ms`.
    Burst = "burst", burst: Span32 = Span32::new(DEFAULT_BURST), check check_burst;

    /// The name of a [shared limit](../guides/rate-limits.md) that the queue and its partitions draw on. Set its limits first. Not for a name with a `/`.
    Limit = "limit", limit: SharedLimit = SharedLimit(None);

    /// A customer's part of a [shared limit](../guides/rate-limits.md#who-goes-first) while others wait too, from 1 to 1000.
    Weight = "weight", weight: u16 = 1, check check_weight;

    /// Cluster-wide limit on leased jobs per group, up to 1000; 0 is unlimited. Only 1 preserves order.
    GroupInFlight = "group-in-flight", group_in_flight: u16 = 1, check check_group_limit;

    /// In a network partition, groups continue on both sides (`soft`) or only with a majority (`strict`).
    GroupOrder = "group-order", group_order: GroupOrder = GroupOrder::Soft;

    /// Whether groups are served round-robin, with ungrouped jobs as one group.
    /// Priority still comes first; `aging` and `order` do not apply between groups.
    /// On a wildcard, it also lets the queues of a `PATTERN` that it covers take turns.
    Fair = "fair", fair: bool = false;

    /// Limit on waiting jobs per node; 0 is unlimited.
    MaxLength = "max-length", max_length: u32 = 0;

    /// Limit on the bodies of waiting jobs per node, such as `500mb`; 0 is unlimited.
    MaxBytes = "max-bytes", max_bytes: ByteSize = ByteSize(0);

    /// What a [full queue](../guides/queue-limits.md) does: `reject`, `drop-oldest`, `drop-newest`, `drop-expiring` or `dead`.
    Overflow = "overflow", overflow: Overflow = Overflow::Reject;

    /// Time without workers after which a bound queue is deleted with its bindings and jobs; 0 disables it.
    /// Suspended while a node is down.
    IdleDelete = "idle-delete", idle_delete: Span32 = Span32::ZERO;

    /// What a topic does with a job that matches no binding: `dead` (dead-letter it) or `drop`.
    Unmatched = "unmatched", unmatched: Unmatched = Unmatched::Dead;

    /// Whether bodies up to 128 KiB are retained too, for `QREAD` and `REPLAY`.
    KeepBody = "keep-body", keep_body: bool = false;

    /// A [tenant's](../operations/security.md#tenants) limit on unfinished jobs per node; 0 is unlimited.
    TenantMaxJobs = "tenant-max-jobs", tenant_max_jobs: u32 = 0;

    /// A tenant's limit on job data per node, which also sizes its [separate budgets](limits.md#limits-of-a-tenant) for results and other memory; 0 is unlimited.
    TenantMaxBytes = "tenant-max-bytes", tenant_max_bytes: ByteSize = ByteSize(0);

    /// A tenant's limit on added jobs per node, such as `100/s`; 0 is unlimited.
    TenantRate = "tenant-rate", tenant_rate: Rate = Rate::NONE;

    /// A tenant's limit on connections per node; 0 is unlimited.
    TenantMaxConnections = "tenant-max-connections", tenant_max_connections: u32 = 0;

    /// Jobs created up to this Unix millisecond are deleted. A time in the future counts as now, and one from 10^13 on is refused. `QPURGE` sets it.
    PurgedUntil = "purged-until", purged_until: UnixMillis = UnixMillis(0);
}

impl PolicyField {
    /// The fields that define a tenant when they are set for a name.
    pub const OF_TENANTS: [PolicyField; 4] = [
        PolicyField::TenantMaxJobs,
        PolicyField::TenantMaxBytes,
        PolicyField::TenantRate,
        PolicyField::TenantMaxConnections,
    ];

    /// Whether the field acts on a topic, whose jobs neither wait in it nor reach a worker.
    pub(crate) const fn acts_on_topic(self) -> bool {
        use PolicyField::*;
        match self {
            Pause | Ttl | Replicate | DeadQueue | DeadTtl | DeadExpired | Keep | KeepBody => true,
            Unmatched | PurgedUntil => true,
            TenantMaxJobs | TenantMaxBytes | TenantRate | TenantMaxConnections => true,
            Retry | Backoff | MaxDeliveries | WorkingLimit | Order | Aging | Rate | InFlight => false,
            GroupInFlight | GroupOrder | Fair | MaxLength | MaxBytes | Overflow | IdleDelete => false,
            CostRate | Burst | Limit | Weight => false,
        }
    }

    /// Returns what the field of a task's queue means for its partitions.
    pub(crate) const fn for_partitions(self) -> ForPartitions {
        use PolicyField::*;
        match self {
            Rate | CostRate | InFlight => ForPartitions::Total,
            Pause | Retry | Ttl | Replicate | Backoff | MaxDeliveries | DeadTtl | DeadExpired => {
                ForPartitions::Default
            }
            WorkingLimit | Keep | KeepBody | Order | Aging | Burst | Limit | Fair => ForPartitions::Default,
            GroupInFlight | GroupOrder | MaxLength | MaxBytes | Overflow | Weight => ForPartitions::Default,
            // These would move the partitions' jobs to other readers, or delete them.
            DeadQueue | IdleDelete | Unmatched | PurgedUntil => ForPartitions::Nothing,
            TenantMaxJobs | TenantMaxBytes | TenantRate | TenantMaxConnections => ForPartitions::Nothing,
        }
    }

    /// Returns the value that applies unless one is set, as QCONF GET shows it.
    pub(crate) fn default_value(self) -> Vec<u8> {
        Policy::DEFAULT.show(self)
    }

    /// Finds the field called `name`, in any case.
    pub fn named(name: &[u8]) -> Option<PolicyField> {
        PolicyField::ALL.iter().find(|field| field.name().as_bytes().eq_ignore_ascii_case(name)).copied()
    }
}

/// What a field of a task's queue means for its partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ForPartitions {
    /// It applies to each, unless a more specific name sets the field.
    Default,
    /// It limits them and the task's own queue together.
    Total,
    Nothing,
}

fn check_burst(burst: &Span32) -> Result<(), ValueError> {
    if burst.millis() < DEFAULT_BURST {
        Err(ValueError::Expected("a duration of at least 100ms"))
    } else {
        Ok(())
    }
}

fn check_weight(weight: &u16) -> Result<(), ValueError> {
    if (1..=1000).contains(weight) { Ok(()) } else { Err(ValueError::OutOfRange { min: 1, max: 1000 }) }
}

/// Limits `group-in-flight`, because a vote on a group's order lists that many jobs.
fn check_group_limit(jobs: &u16) -> Result<(), ValueError> {
    if *jobs > 1000 { Err(ValueError::OutOfRange { min: 0, max: 1000 }) } else { Ok(()) }
}

fn check_replicas(replicas: &Option<u16>) -> Result<(), ValueError> {
    if *replicas == Some(0) {
        Err(ValueError::OutOfRange { min: 1, max: u64::from(u16::MAX) })
    } else {
        Ok(())
    }
}

impl Value for UnixMillis {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        let time = Millis::parse(words).map(|Millis(since)| UnixMillis(since))?;
        // A larger number is a time in microseconds or nanoseconds.
        if time < UnixMillis::LIMIT {
            Ok(time)
        } else {
            Err(ValueError::Expected("a Unix time in milliseconds"))
        }
    }

    fn show(&self) -> Vec<u8> {
        self.0.to_string().into_bytes()
    }
}

impl Value for PauseState {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        const EXPECTED: &str = "one of none, in, out, all";
        let word = one(words, EXPECTED)?;
        let states = [(false, false), (true, false), (false, true), (true, true)];
        let mut states = states.into_iter().map(|(input, output)| PauseState { input, output });
        let state = states.find(|state| state.word().as_bytes().eq_ignore_ascii_case(word));
        state.ok_or(ValueError::Expected(EXPECTED))
    }

    fn show(&self) -> Vec<u8> {
        self.word().into()
    }
}

/// Generates the Markdown table of the fields for docs/reference/queue-policy.md.
#[cfg_attr(not(feature = "internals"), allow(dead_code))]
pub fn policy_manual() -> String {
    let mut text = String::from("| Field | Default | Meaning |\n| --- | --- | --- |\n");
    for field in PolicyField::ALL {
        let default = String::from_utf8_lossy(&Policy::DEFAULT.show(*field)).into_owned();
        let doc: Vec<&str> = field.doc().iter().map(|line| line.trim()).collect();
        text += &format!("| `{}` | `{default}` | {} |\n", field.name(), doc.join(" "));
    }
    let list = |test: &dyn Fn(PolicyField) -> bool| {
        let fields = PolicyField::ALL.iter().filter(|field| test(**field));
        Vec::from_iter(fields.map(|field| format!("`{}`", field.name()))).join(", ")
    };
    let [totals, own] =
        [ForPartitions::Total, ForPartitions::Nothing].map(|kind| list(&|it| it.for_partitions() == kind));
    text += &format!(
        "\nOf a task's fields, these are totals over its partitions: {totals}. These do not reach them: {own}.\n"
    );
    text + &format!(
        "\nOnly these act on a [topic](../guides/topics.md): {}.\n",
        list(&PolicyField::acts_on_topic)
    )
}

impl Policy {
    /// Gives a new job of the queue the queue's `keep`, unless the job has a KEEP of its own.
    pub(crate) fn add_keep(&self, extras: &mut Extras<'_>) {
        if !self.keep.is_zero() && extras.get(KEEP).is_none() {
            extras.set(KEEP, &self.keep.millis().0.to_le_bytes());
        }
    }

    /// Whether the queue takes turns with the others of a pattern.
    pub(crate) fn takes_turns(&self) -> bool {
        self.fair || self.declared.is_some_and(|declared| declared.is_fair)
    }

    /// The cost of a job that has none of its own.
    pub(crate) fn default_cost(&self) -> u32 {
        self.declared.and_then(|declared| declared.cost).unwrap_or(1)
    }

    /// Whether the queue may draw on a budget, so that its deliveries need permits.
    pub(crate) fn is_limited(&self) -> bool {
        self.may_limit_in_flight() || self.rate != Rate::NONE || self.cost_rate != Rate::NONE
    }

    /// Whether an `in-flight` limit of the queue, of its task or of its shared limit may count its leases.
    pub(crate) fn may_limit_in_flight(&self) -> bool {
        self.in_flight > 0 || self.has_task_limit || self.limit.0.is_some()
    }

    /// Whether the queue has `max-length` or `max-bytes`.
    #[inline]
    pub(crate) fn has_length_limit(&self) -> bool {
        self.max_length > 0 || self.max_bytes.0 > 0
    }

    /// Whether a job with these extras is dead-lettered when it expires, even if it has never failed. A
    /// barrier always is. So is a job that was added with AFTER, unless it `is_spent`: it runs at most once, and was delivered.
    pub(crate) fn dead_letters_expired(&self, extras: &Extras<'_>, is_spent: bool) -> bool {
        self.dead_expired
            || extras.get(BARRIER).is_some()
            || !is_spent && crate::types::after::list(extras).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_values_that_can_be_written() {
        for field in PolicyField::ALL {
            let shown = Policy::DEFAULT.show(*field);
            assert_eq!(field.parse(&shown).as_deref(), Ok(&shown[..]), "{}", field.name());
            assert_eq!(PolicyField::named(field.name().to_uppercase().as_bytes()), Some(*field));
        }
    }

    #[test]
    fn all_ways_to_write_a_value_are_stored_alike() {
        for (field, word, stored) in [
            (PolicyField::Pause, "IN", "in"),
            (PolicyField::Retry, "300", "5m"),
            (PolicyField::Retry, "DEFAULT", "default"),
            (PolicyField::Replicate, "03", "3"),
        ] {
            assert_eq!(field.parse(word.as_bytes()).as_deref(), Ok(stored.as_bytes()), "{word}");
        }
        for (field, word) in
            [(PolicyField::Pause, "yes"), (PolicyField::Retry, "soon"), (PolicyField::Replicate, "0")]
        {
            assert!(field.parse(word.as_bytes()).is_err(), "{word}");
        }
    }
}
