//! The released `PolicyField`, `Policy` and `QConf`, with the 28 fields of release 0.6.
//!
//! Later fields exist only in the core's table (`engine/api/policy/mod.rs`). Names, documentation and parsing come
//! from there.

use crate::compat::Convert;
use crate::engine::PauseState;
use crate::engine::internal::{PolicyField as CoreField, QConf as CoreQConf};
use crate::engine::policy_types::{
    Backoff, Binding, DeadQueue, GroupOrder, Overflow as CoreOverflow, Purge, QueueOrder, Rate,
};
use crate::types::value::{ByteSize, Value, ValueError};
use crate::types::{Millis, Span32, UnixMillis, limits};

/// Declares `PolicyField` and `Policy` from rows of the form `Variant, field: Type = default;`.
macro_rules! released_fields {
    ($($variant:ident, $field:ident: $type:ty = $default:expr;)+) => {
        /// The name of a field. [`PolicyField::doc`] describes each.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(missing_docs, reason = "the core's table describes the fields")]
        pub enum PolicyField {
            $($variant,)+
        }

        impl PolicyField {
            /// All fields, in the order of the table.
            pub const ALL: &[PolicyField] = &[$(PolicyField::$variant,)+];

            pub(in crate::compat) const fn to_core(self) -> CoreField {
                match self { $(PolicyField::$variant => CoreField::$variant,)+ }
            }
        }

        /// The effective policy of a queue, with a value for each [`PolicyField`].
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Policy {
            $(
                #[doc = concat!("The value of [`PolicyField::", stringify!($variant), "`].")]
                pub $field: $type,
            )+
            /// Always empty.
            #[deprecated(note = "a policy no longer lists the bindings of its topic; ask QBINDINGS")]
            pub bindings: Vec<Binding>,
            /// The purges made by `QPURGE … WHERE`, oldest first. Not a field of QCONF.
            pub purges: Vec<Purge>,
            /// The names of the tenants that the queue belongs to.
            pub tenants: Vec<Box<[u8]>>,
            /// Whether new jobs need extra work at admission.
            pub says_more: bool,
        }

        impl Policy {
            /// The policy of a queue for which nothing is set.
            #[expect(deprecated, reason = "the released field needs a value")]
            pub const DEFAULT: Policy =
                Policy { $($field: $default,)+ bindings: Vec::new(), purges: Vec::new(), tenants: Vec::new(), says_more: false };

            /// Formats the value of `field` for QCONF GET.
            pub fn show(&self, field: PolicyField) -> Vec<u8> {
                match field { $(PolicyField::$variant => Value::show(&self.$field),)+ }
            }
        }
    };
}

released_fields! {
    Pause, pause: PauseState = PauseState::NONE;
    Retry, retry: Option<Span32> = None;
    Ttl, ttl: Span32 = Span32::new(limits::DEFAULT_TTL);
    Replicate, replicate: Option<u16> = None;
    Backoff, backoff: Backoff = Backoff::Default;
    MaxDeliveries, max_deliveries: u32 = 0;
    DeadQueue, dead_queue: DeadQueue = DeadQueue::Default;
    DeadTtl, dead_ttl: Span32 = Span32::new(Millis(7 * 86_400_000));
    DeadExpired, dead_expired: bool = false;
    WorkingLimit, working_limit: Option<Span32> = None;
    Keep, keep: Span32 = Span32::ZERO;
    Order, order: QueueOrder = QueueOrder::Fifo;
    Aging, aging: Span32 = Span32::ZERO;
    Rate, rate: Rate = Rate::NONE;
    InFlight, in_flight: u32 = 0;
    GroupInFlight, group_in_flight: u16 = 1;
    GroupOrder, group_order: GroupOrder = GroupOrder::Soft;
    Fair, fair: bool = false;
    MaxLength, max_length: u32 = 0;
    MaxBytes, max_bytes: ByteSize = ByteSize(0);
    Overflow, overflow: Overflow = Overflow::Reject;
    IdleDelete, idle_delete: Span32 = Span32::ZERO;
    KeepBody, keep_body: bool = false;
    TenantMaxJobs, tenant_max_jobs: u32 = 0;
    TenantMaxBytes, tenant_max_bytes: ByteSize = ByteSize(0);
    TenantRate, tenant_rate: Rate = Rate::NONE;
    TenantMaxConnections, tenant_max_connections: u32 = 0;
    PurgedUntil, purged_until: UnixMillis = UnixMillis(0);
}

impl PolicyField {
    /// The fields that define a tenant when they are set for a name.
    pub const OF_TENANTS: [PolicyField; 4] = [
        PolicyField::TenantMaxJobs,
        PolicyField::TenantMaxBytes,
        PolicyField::TenantRate,
        PolicyField::TenantMaxConnections,
    ];

    /// The field's name in QCONF.
    pub const fn name(self) -> &'static str {
        self.to_core().name()
    }

    /// The lines of the field's documentation. The first is a summary.
    pub const fn doc(self) -> &'static [&'static str] {
        self.to_core().doc()
    }

    /// Parses a value, and returns the canonical form in which all nodes store it.
    pub fn parse(self, word: &[u8]) -> Result<Box<[u8]>, ValueError> {
        self.to_core().parse(word)
    }

    /// Finds the field called `name`, in any case.
    pub fn named(name: &[u8]) -> Option<PolicyField> {
        CoreField::named(name).and_then(PolicyField::of_core)
    }

    /// Returns `None` for a field that was added later.
    fn of_core(field: CoreField) -> Option<PolicyField> {
        PolicyField::ALL.iter().copied().find(|released| released.to_core() == field)
    }
}

/// What a full queue does when a new job arrives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Overflow {
    /// The producer gets an error.
    #[default]
    Reject,
    /// The oldest job of the lowest priority is dropped.
    DropOldest,
    /// The newest job of the lowest priority is dropped.
    DropNewest,
    /// The oldest job of the lowest priority is dead-lettered.
    Dead,
}

impl Overflow {
    fn to_core(self) -> CoreOverflow {
        match self {
            Overflow::Reject => CoreOverflow::Reject,
            Overflow::DropOldest => CoreOverflow::DropOldest,
            Overflow::DropNewest => CoreOverflow::DropNewest,
            Overflow::Dead => CoreOverflow::Dead,
        }
    }
}

impl Value for Overflow {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        let (parsed, all) = (
            CoreOverflow::parse(words)?,
            [Overflow::Reject, Overflow::DropOldest, Overflow::DropNewest, Overflow::Dead],
        );
        all.into_iter()
            .find(|one| one.to_core() == parsed)
            .ok_or(ValueError::Expected(CoreOverflow::EXPECTED))
    }

    fn show(&self) -> Vec<u8> {
        self.to_core().show()
    }
}

/// QCONF's subcommands. A name that ends with `*` stands for all queues whose names begin with the rest.
#[derive(Debug)]
pub enum QConf<'a> {
    /// QCONF SET.
    Set {
        /// The queue.
        queue: &'a [u8],
        /// The values, as [`PolicyField::parse`] returns them.
        values: Vec<(PolicyField, Box<[u8]>)>,
    },
    /// QCONF GET: returns the effective values for a queue, and where each was set.
    Get {
        /// The queue.
        queue: &'a [u8],
        /// The fields. An empty list means all.
        fields: Vec<PolicyField>,
    },
    /// QCONF DEL.
    Del {
        /// The queue.
        queue: &'a [u8],
        /// The fields. An empty list means all.
        fields: Vec<PolicyField>,
    },
    /// QCONF LIST: returns all values that were set.
    List,
}

impl<'a> Convert<CoreQConf<'a>> for QConf<'a> {
    fn convert(self) -> CoreQConf<'a> {
        let to_core = |fields: Vec<PolicyField>| fields.into_iter().map(PolicyField::to_core).collect();
        match self {
            QConf::Set { queue, values } => {
                let values = values.into_iter().map(|(field, value)| (field.to_core(), value));
                CoreQConf::Set { queue, values: values.collect() }
            }
            QConf::Get { queue, fields } => CoreQConf::Get { queue, fields: to_core(fields) },
            QConf::Del { queue, fields } => CoreQConf::Del { queue, fields: to_core(fields) },
            QConf::List => CoreQConf::List,
        }
    }
}

impl<'a> QConf<'a> {
    /// Returns `None` if the request names a field that was added later.
    pub(super) fn of_core(request: CoreQConf<'a>) -> Option<QConf<'a>> {
        let released =
            |fields: Vec<CoreField>| fields.into_iter().map(PolicyField::of_core).collect::<Option<_>>();
        Some(match request {
            CoreQConf::Set { queue, values } => {
                let values =
                    values.into_iter().map(|(field, value)| Some((PolicyField::of_core(field)?, value)));
                QConf::Set { queue, values: values.collect::<Option<_>>()? }
            }
            CoreQConf::Get { queue, fields } => QConf::Get { queue, fields: released(fields)? },
            CoreQConf::Del { queue, fields } => QConf::Del { queue, fields: released(fields)? },
            CoreQConf::List => QConf::List,
        })
    }
}
