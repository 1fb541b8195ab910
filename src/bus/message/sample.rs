//! Example values of the fields of a `Message`. The `messages!` macro builds `Message::samples` from this trait, so that a
//! test over all kinds also covers a new one.

use std::borrow::Cow;

use super::{Notice, Totals};
use crate::bus::level::Level;
use crate::bus::ownership::{End, EndRange};
use crate::bus::permits::{Demand, LimitAnswer};
use crate::bus::replica_status::ReplicaStatus;
use crate::bus::words::{GroupMessage, KeyAnswer, Matching};
use crate::types::batch::{BatchAct, BatchAnswer};
use crate::types::job_view::Detail;
use crate::types::pages::{Answer, Page, PageRequest};
use crate::types::{
    BodyArg, Ctime, EndReason, Extras, HybridClock, JobId, JobImage, JobSearch, KeyMark, LimitAct, Millis,
    NodeId, Piece, Span32, UnixMillis,
};

/// A type that has an example value.
pub(super) trait Sample {
    fn sample() -> Self;
}

macro_rules! samples {
    (default: $($default:ty),+; $($type:ty = $value:expr;)+) => {
        samples! { $($default = Default::default();)+ $($type = $value;)+ }
    };
    ($($type:ty = $value:expr;)+) => {
        $(impl Sample for $type {
            fn sample() -> $type {
                $value
            }
        })+
    };
}

samples! {
    default: BatchAnswer, bool, u32, u64, Box<[u8]>, Ctime, HybridClock, JobSearch<'static>, Level, Millis, Demand, Piece<'static>, ReplicaStatus, UnixMillis;
    BatchAct = BatchAct::List { cursor: 1, count: 2, state: None };
    Detail = Detail::Brief;
    End = End { reason: None, digest: 1, number: None, has_successor: false, is_uncounted: false, age: 0, sent_at: None };
    EndRange = EndRange { first: 0, len: 1 };
    EndReason = EndReason::Acknowledged;
    Extras<'static> = Extras::NONE;
    GroupMessage = GroupMessage::AskClock { question: 1 };
    JobId = JobId::new([1; 4], [2; 18], Millis(60_000), true);
    KeyAnswer = KeyAnswer::Free;
    KeyMark = KeyMark([3; 16]);
    LimitAct = LimitAct::Charge { cost: -1 };
    LimitAnswer = LimitAnswer::RetryIn(Millis(1));
    Matching = Matching::InUse;
    NodeId = NodeId::from_bytes([4; 20]);
    Notice = Notice::GotJob;
    PageRequest = PageRequest::Queues { slot: 1 };
    Answer = Answer::last(Page::Report(None));
    Totals = Totals { nacks: 0, additional_deliveries: 0 };
    JobImage<'static> = JobImage {
        id: JobId::sample(),
        state: 0,
        flags: 0,
        replicate: 3,
        expires_at: UnixMillis(0),
        ctime: Ctime(0),
        delay: Span32::ZERO,
        retry: Span32::ZERO,
        nacks: 0,
        additional_deliveries: 0,
        queue: Cow::Borrowed(b"q"),
        body: BodyArg::Borrowed(b"x"),
        nodes: Cow::Borrowed(&[]),
        extras: Extras::NONE,
    };
}

impl<T: Clone> Sample for Cow<'static, [T]> {
    fn sample() -> Self {
        Cow::Borrowed(&[])
    }
}

impl<T: Sample> Sample for Box<T> {
    fn sample() -> Self {
        Box::new(T::sample())
    }
}

impl<T> Sample for Option<T> {
    fn sample() -> Self {
        None
    }
}

impl<T> Sample for Vec<T> {
    fn sample() -> Self {
        Vec::new()
    }
}
