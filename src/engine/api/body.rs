//! The body of a job as the engine holds it: in memory, or in a segment.

use std::sync::Arc;

use slimmer_box::SlimmerBox;

use crate::types::{Body, BodyArg, SpilledBody};

/// 16 bytes, like [`Body`]. The length of a small body takes four of them, which leaves room for the third variant.
pub(crate) enum JobBody {
    Small(SlimmerBox<[u8], u32>),
    Shared(Arc<Vec<u8>>),
    Spilled(SpilledBody),
}

const _: () = assert!(size_of::<JobBody>() == 16);

impl JobBody {
    #[inline]
    pub(crate) fn copied(bytes: &[u8]) -> JobBody {
        Body::copied(bytes).into()
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        match self {
            JobBody::Small(bytes) => bytes.len(),
            JobBody::Shared(bytes) => bytes.len(),
            JobBody::Spilled(at) => at.len as usize,
        }
    }

    /// The bytes, or where they are.
    #[inline]
    pub(crate) fn bytes(&self) -> Result<&[u8], SpilledBody> {
        match self {
            JobBody::Small(bytes) => Ok(bytes),
            JobBody::Shared(bytes) => Ok(bytes),
            JobBody::Spilled(at) => Err(*at),
        }
    }

    #[inline]
    pub(crate) fn spilled(&self) -> Option<SpilledBody> {
        self.bytes().err()
    }

    /// A copy of a body that is in memory.
    pub(crate) fn to_body(&self) -> Option<Body> {
        match self {
            JobBody::Small(bytes) => Some(Body::Small(Box::from(&**bytes))),
            JobBody::Shared(bytes) => Some(Body::Shared(Arc::clone(bytes))),
            JobBody::Spilled(_) => None,
        }
    }
}

impl From<Body> for JobBody {
    #[inline]
    fn from(body: Body) -> JobBody {
        match body {
            Body::Small(bytes) => JobBody::Small(SlimmerBox::from_box(bytes)),
            Body::Shared(bytes) => JobBody::Shared(bytes),
        }
    }
}

impl From<BodyArg<'_>> for JobBody {
    #[inline]
    fn from(body: BodyArg<'_>) -> JobBody {
        body.into_body().into()
    }
}

impl Clone for JobBody {
    fn clone(&self) -> JobBody {
        match self {
            JobBody::Small(bytes) => JobBody::Small(SlimmerBox::from_box(Box::from(&**bytes))),
            JobBody::Shared(bytes) => JobBody::Shared(Arc::clone(bytes)),
            JobBody::Spilled(at) => JobBody::Spilled(*at),
        }
    }
}

impl std::fmt::Debug for JobBody {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.bytes().fmt(f)
    }
}
