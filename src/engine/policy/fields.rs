//! The table of what queues can be told: the one place where a field of their policy is declared.
//!
//! QCONF, the manual and [`Policy`] come from these rows. Whoever adds one reads it where it matters, from
//! `Engine::policy`, and prints the manual anew: `UPDATE_GOLDEN=1 cargo test --test docs`.

use super::super::failing::{Backoff, DeadQueue};
use super::super::groups::GroupOrder;
use super::super::permits::Rate;
use super::super::purge::Purge;
use super::super::queue::{Order, Overflow};
use super::super::request::PauseState;
use super::super::topics::Binding;
use crate::types::value::{ByteSize, Value, ValueError, one};
use crate::types::{Millis, Span32, UnixMillis, limits};

/// Makes of rows
///
/// ```text
/// /// What it is for. How to choose it.
/// Variant = "name", field: Type = default, check function;
/// ```
///
/// the struct [`Policy`] with a field for each, the enum [`PolicyField`] that names them, and the functions that go from
/// one to the other. `check` is optional. Defaults are constants.
macro_rules! fields {
    ($(
        $(#[doc = $doc:literal])+
        $variant:ident = $name:literal, $field:ident: $type:ty = $default:expr $(, check $check:path)? ;
    )+) => {
        /// What a queue is told to do: the value that holds for each field.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Policy {
            $( $(#[doc = $doc])+ pub $field: $type, )+
            /// The queues that get its jobs instead, if it is a topic. No field of QCONF, since there may be many: `QBIND` sets them.
            pub bindings: Vec<Binding>,
            /// What `QPURGE … WHERE` has ended. No field of QCONF either.
            pub purges: Vec<Purge>,
            /// The names of the tenants that the queue belongs to.
            pub tenants: Vec<Box<[u8]>>,
            /// Whether jobs that are added get something by it: their trace is kept, they are distributed, or a tenant pays.
            pub says_more: bool,
        }

        impl Policy {
            /// The policy of a queue that was told nothing.
            pub const DEFAULT: Policy =
                Policy { $( $field: $default, )+ bindings: Vec::new(), purges: Vec::new(), tenants: Vec::new(), says_more: false };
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

            /// What QCONF calls it.
            pub const fn name(self) -> &'static str {
                match self {
                    $( PolicyField::$variant => $name, )+
                }
            }

            /// What it is for and how to choose it, in lines. The first says what it is.
            pub const fn doc(self) -> &'static [&'static str] {
                match self {
                    $( PolicyField::$variant => &[$($doc),+], )+
                }
            }

            /// Reads a value. Returns it as all nodes store it: the same for all ways to write it.
            pub fn parse(self, word: &[u8]) -> Result<Box<[u8]>, ValueError> {
                let mut policy = Policy::DEFAULT;
                policy.set(self, word)?;
                Ok(policy.show(self).into())
            }
        }

        impl Policy {
            /// Reads `word` as the value of `field`; leaves all as it was if it is none.
            pub(super) fn set(&mut self, field: PolicyField, word: &[u8]) -> Result<(), ValueError> {
                match field {
                    $( PolicyField::$variant => {
                        let value = <$type as Value>::parse(&[word])?;
                        $( $check(&value)?; )?
                        self.$field = value;
                    } )+
                }
                Ok(())
            }

            /// The value of `field`, as QCONF GET answers it.
            pub fn show(&self, field: PolicyField) -> Vec<u8> {
                match field {
                    $( PolicyField::$variant => Value::show(&self.$field), )+
                }
            }
        }
    };
}

fields! {
    /// Which ways of the queue are closed: none, in, out or all.
    /// `in` refuses new jobs, `out` delivers none. `PAUSE queue … BCAST` sets the same field.
    Pause = "pause", pause: PauseState = PauseState::NONE;

    /// RETRY of jobs that are added without it: after what time without acknowledgement a job is delivered again.
    /// `default` is a tenth of the job's TTL, up to five minutes. 0 is at most once.
    Retry = "retry", retry: Option<Span32> = None;

    /// TTL of jobs that are added without it: how long a job lives at most.
    Ttl = "ttl", ttl: Span32 = Span32::new(limits::DEFAULT_TTL), check some_time;

    /// REPLICATE of jobs that are added without it: how many nodes hold a copy.
    /// `default` is 3, or the number of nodes if there are fewer.
    Replicate = "replicate", replicate: Option<u16> = None, check at_least_one_copy;

    /// The first and the longest pause between deliveries of a job that fails, as in `10s..1h`. The pause doubles in between.
    /// `default` brings a job back at once after its first `NACK`, then after 1 s, 2 s and so on up to its retry time.
    Backoff = "backoff", backoff: Backoff = Backoff::Default;

    /// How often a job is handed out at most. Then it goes to the dead letters. 0 means no limit.
    MaxDeliveries = "max-deliveries", max_deliveries: u32 = 0;

    /// The queue for dead letters: jobs that were given up.
    /// `default` is the name of the queue with `.dead` behind it.
    /// Such a queue has no dead letters of its own.
    DeadQueue = "dead-queue", dead_queue: DeadQueue = DeadQueue::Default;

    /// How long a dead letter is kept.
    DeadTtl = "dead-ttl", dead_ttl: Span32 = Span32::new(Millis(7 * 86_400_000)), check some_time;

    /// Whether jobs that expire before a worker has done them become dead letters too.
    DeadExpired = "dead-expired", dead_expired: bool = false;

    /// How old a job may be when a worker asks for more time with `WORKING`.
    /// `default` is half of its TTL.
    WorkingLimit = "working-limit", working_limit: Option<Span32> = None;

    /// KEEP of jobs that are added without it: how long the nodes remember how a job ended, and its result.
    /// 0 is not at all.
    Keep = "keep", keep: Span32 = Span32::ZERO;

    /// Which of the jobs with one priority is next: the first that was added, or the last.
    /// `lifo` suits work that is worth little when it is late, such as a push notification.
    Order = "order", order: Order = Order::Fifo;

    /// How long a job waits until that is worth one step of priority, so that urgent jobs do not keep the others waiting for ever.
    /// 0 is never. Has no effect with `order lifo`.
    Aging = "aging", aging: Span32 = Span32::ZERO;

    /// How many jobs workers get in a time, in the whole cluster, as in `100/s`, `30/m` or `1000/h`. 0 is any number.
    /// The others wait.
    Rate = "rate", rate: Rate = Rate::NONE;

    /// How many jobs workers may have at a time, in the whole cluster. 0 is any number.
    /// The others wait.
    InFlight = "in-flight", in_flight: u32 = 0;

    /// How many jobs of a group (`ADDJOB … GROUP`) workers may have at a time, in the whole cluster: up to 1000, or 0 for any number.
    /// Only 1 keeps the order of a group.
    GroupInFlight = "group-in-flight", group_in_flight: u16 = 1, check few_jobs;

    /// What groups do while the cluster is cut. With `soft` each side goes on with the jobs that it knows.
    /// With `strict` only a side with most of the nodes takes and delivers jobs of groups, and most nodes keep a copy of each job.
    GroupOrder = "group-order", group_order: GroupOrder = GroupOrder::Soft;

    /// Whether groups take turns, however many jobs each group has waiting. The jobs without a group count as one group.
    /// A higher priority still goes first; `aging` and `order` have no effect between groups.
    Fair = "fair", fair: bool = false;

    /// How many jobs may wait in the queue on each node. 0 is any number.
    MaxLength = "max-length", max_length: u32 = 0;

    /// How many bytes the bodies of the jobs may have that wait in the queue on each node, as in `500mb`. 0 is any number.
    MaxBytes = "max-bytes", max_bytes: ByteSize = ByteSize(0);

    /// What is done when a queue is full. `reject` refuses new jobs with `FULL`.
    /// `drop-oldest` and `drop-newest` end a job, the least urgent ones first; `dead` makes the oldest a dead letter.
    Overflow = "overflow", overflow: Overflow = Overflow::Reject;

    /// After how long without a worker a queue that is bound to topics is removed, with its bindings and its jobs. 0 is never.
    /// No queue is removed while a node is away, since its workers may be there.
    IdleDelete = "idle-delete", idle_delete: Span32 = Span32::ZERO;

    /// Whether the body of a job is kept too, for as long as `keep` says or the job's KEEP, so that it can be read and delivered again (`QREAD`, `REPLAY`).
    /// It stays in memory. Bodies above 128 KiB are not kept.
    KeepBody = "keep-body", keep_body: bool = false;

    /// How many jobs that are not over each node may hold of all queues together that the name stands for. 0 is any number.
    /// More are refused with `FULL`. Only operators change the four fields of a [tenant](security.md#tenants).
    TenantMaxJobs = "tenant-max-jobs", tenant_max_jobs: u32 = 0;

    /// How many bytes the bodies of these jobs may have on each node, as in `500mb`. 0 is any number.
    TenantMaxBytes = "tenant-max-bytes", tenant_max_bytes: ByteSize = ByteSize(0);

    /// How many jobs clients may add to these queues together at each node, as in `100/s`. 0 is any number.
    TenantRate = "tenant-rate", tenant_rate: Rate = Rate::NONE;

    /// How many connections the users of these queues may have together at each node. 0 is any number.
    TenantMaxConnections = "tenant-max-connections", tenant_max_connections: u32 = 0;

    /// Jobs that were created until then are over, wherever they are: a time in milliseconds since 1970.
    /// `QPURGE` sets it.
    PurgedUntil = "purged-until", purged_until: UnixMillis = UnixMillis(0);
}

impl PolicyField {
    /// The fields that make a name a tenant.
    pub const OF_TENANTS: [PolicyField; 4] = [
        PolicyField::TenantMaxJobs,
        PolicyField::TenantMaxBytes,
        PolicyField::TenantRate,
        PolicyField::TenantMaxConnections,
    ];

    /// The field called `name`, in any case.
    pub fn named(name: &[u8]) -> Option<PolicyField> {
        PolicyField::ALL.iter().find(|field| field.name().as_bytes().eq_ignore_ascii_case(name)).copied()
    }
}

fn some_time(ttl: &Span32) -> Result<(), ValueError> {
    if ttl.is_zero() { Err(ValueError::Expected("longer than nothing")) } else { Ok(()) }
}

/// A vote names as many jobs.
fn few_jobs(jobs: &u16) -> Result<(), ValueError> {
    if *jobs > 1000 { Err(ValueError::OutOfRange { min: 0, max: 1000 }) } else { Ok(()) }
}

fn at_least_one_copy(copies: &Option<u16>) -> Result<(), ValueError> {
    if *copies == Some(0) { Err(ValueError::OutOfRange { min: 1, max: u64::from(u16::MAX) }) } else { Ok(()) }
}

impl Value for UnixMillis {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        Millis::parse(words).map(|Millis(since)| UnixMillis(since.min(LATEST)))
    }

    fn show(&self) -> Vec<u8> {
        self.0.to_string().into_bytes()
    }
}

/// The last time that a job can be created at: in the year 2554.
const LATEST: u64 = u64::MAX / 1_000_000 - 1;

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

/// The fields as a table in Markdown, for docs/manual/commands.md.
pub fn policy_manual() -> String {
    let mut text = String::from("| Field | Default | Meaning |\n| --- | --- | --- |\n");
    for field in PolicyField::ALL {
        let default = String::from_utf8_lossy(&Policy::DEFAULT.show(*field)).into_owned();
        let doc: Vec<&str> = field.doc().iter().map(|line| line.trim()).collect();
        text += &format!("| `{}` | `{default}` | {} |\n", field.name(), doc.join(" "));
    }
    text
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
