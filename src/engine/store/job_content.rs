//! The sixteen bytes of a record that hold its body.
//!
//! A body takes eleven. Safe Rust cannot borrow a pointer that is not aligned, so the other five cannot lie beside the enum:
//! each variant has them at the same offset, where reading them needs no branch.

use std::sync::Arc;

use slimmer_box::SlimmerBox;

use super::profile::Profile;
use crate::engine::api::{BodyView, JobBody};
use crate::types::SpilledBody;

/// Fields that have nothing to do with the body. `job_fields.rs` gives them their meaning.
#[derive(Clone, Copy, Debug)]
pub(super) struct Inline {
    pub(super) low_bits: u8,
    pub(super) awake: [u8; 4],
}

#[repr(u8)]
pub(super) enum Content {
    Small(Inline, SlimmerBox<[u8], u16>),
    Shared(Inline, Arc<Vec<u8>>),
    /// The profile names the segment.
    Spilled {
        inline: Inline,
        offset: u32,
        len: u32,
    },
}

const _: () = assert!(size_of::<Content>() == 16);

impl Content {
    #[inline(always)]
    pub(super) fn new(inline: Inline, body: JobBody) -> Content {
        match body {
            JobBody::Small(bytes) => Content::Small(inline, SlimmerBox::from_box(bytes)),
            JobBody::Shared(bytes) => Content::Shared(inline, bytes),
            JobBody::Spilled(at) => Content::Spilled { inline, offset: at.offset, len: at.len },
        }
    }

    #[inline(always)]
    pub(super) fn body(&self, profile: &Profile) -> BodyView<'_> {
        match *self {
            Content::Small(_, ref bytes) => BodyView::Small(bytes),
            Content::Shared(_, ref bytes) => BodyView::Shared(bytes),
            Content::Spilled { offset, len, .. } => BodyView::Spilled(SpilledBody {
                segment: profile.segment,
                offset,
                len,
                key: profile.segment_key,
            }),
        }
    }

    #[inline(always)]
    pub(super) fn inline(&self) -> &Inline {
        let (Content::Small(inline, _) | Content::Shared(inline, _) | Content::Spilled { inline, .. }) = self;
        inline
    }

    #[inline(always)]
    pub(super) fn inline_mut(&mut self) -> &mut Inline {
        let (Content::Small(inline, _) | Content::Shared(inline, _) | Content::Spilled { inline, .. }) = self;
        inline
    }
}
