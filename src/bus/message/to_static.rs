//! Converts the fields of a `Message` to owned values. The `messages!` macro in `table.rs` builds
//! `Message::to_static` from this trait.

use std::borrow::Cow;

use super::{Gossip, Notice, Totals};
use crate::bus::level::Level;
use crate::bus::ownership::{Bid, End, EndRange, JobReport};
use crate::bus::permits::{Demand, Grant, LimitAnswer};
use crate::bus::replica_status::ReplicaStatus;
use crate::bus::routing::{Report, Request};
use crate::bus::words::{GroupMessage, KeyAnswer, Matching, Sibling};
use crate::types::batch::{BatchAct, BatchAnswer, Curiosity};
use crate::types::job_view::{Detail, JobView};
use crate::types::pages::{Answer, PageRequest};
use crate::types::{
    Ctime, EndReason, Extras, HeldBy, HybridClock, JobId, JobImage, JobSearch, KeyMark, LimitAct, Millis,
    NodeId, Piece, PolicyRow, QueueFigures,
};

/// A value that can be copied into a form that borrows nothing.
pub(super) trait ToStatic {
    type Static;

    fn to_static(&self) -> Self::Static;
}

macro_rules! to_static {
    (owned: $($owned:ty),+; borrowing: $($borrowing:ident),+;) => {
        $(impl ToStatic for $owned {
            type Static = $owned;

            fn to_static(&self) -> $owned {
                <$owned as Clone>::clone(self)
            }
        })+
        $(impl ToStatic for $borrowing<'_> {
            type Static = $borrowing<'static>;

            fn to_static(&self) -> $borrowing<'static> {
                $borrowing::to_static(self)
            }
        })+
    };
}

to_static! {
    owned: BatchAct, BatchAnswer, (JobId, Curiosity), LimitAct, LimitAnswer, Demand, (Box<[u8]>, Demand), (Box<[u8]>, Grant), HeldBy, bool, u8, u32, u64, Box<[u8]>, (JobId, Vec<u8>), (JobId, u32), (JobId, JobId), Bid, Ctime, Detail, End, EndRange, EndReason, Gossip, GroupMessage, HybridClock, JobId,
        Answer, PageRequest, (NodeId, Millis), ReplicaStatus, JobReport, KeyAnswer, KeyMark, Level, Matching, Millis, NodeId, Notice, PolicyRow, Report, Request, QueueFigures, Totals, crate::types::UnixMillis;
    borrowing: Extras, JobImage, JobSearch, JobView, Piece, Sibling;
}

impl<T: Clone + 'static> ToStatic for Cow<'_, [T]> {
    type Static = Cow<'static, [T]>;

    fn to_static(&self) -> Self::Static {
        self.to_vec().into()
    }
}

impl<T: ToStatic> ToStatic for Box<T> {
    type Static = Box<T::Static>;

    fn to_static(&self) -> Self::Static {
        Box::new(T::to_static(self))
    }
}

impl<T: ToStatic> ToStatic for Option<T> {
    type Static = Option<T::Static>;

    fn to_static(&self) -> Self::Static {
        self.as_ref().map(T::to_static)
    }
}

impl<T: ToStatic> ToStatic for Vec<T> {
    type Static = Vec<T::Static>;

    fn to_static(&self) -> Self::Static {
        self.iter().map(T::to_static).collect()
    }
}
