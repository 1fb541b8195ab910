//! The sixteen bytes of a job record that hold the job's body, and five bytes of unrelated fields.
//!
//! A body needs eleven bytes. Safe Rust cannot borrow an unaligned pointer, so the enum cannot be packed and the other
//! five bytes cannot be stored next to it. Instead, every variant holds them at the same offset, so reading them needs
//! no branch.

use std::sync::Arc;

use slimmer_box::SlimmerBox;

use super::profile::Profile;
use crate::engine::api::{BodyView, JobBody};
use crate::types::SpilledBody;

/// Fields that are unrelated to the body. `job_fields.rs` defines their meaning.
#[derive(Clone, Copy, Debug)]
pub(super) struct Inline {
    pub(super) low_bits: u8,
    pub(super) awake: [u8; 4],
}

#[repr(u8)]
pub(super) enum Content {
    Small(Inline, SlimmerBox<[u8], u16>),
    Shared(Inline, Arc<Vec<u8>>),
    /// A body in a segment file. The job's profile identifies the segment.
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
