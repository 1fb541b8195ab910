//! The body of a job as the engine holds it: in memory, or spilled to a segment. A small body is copied when
//! it is cloned, and a large one is shared by reference counting.

use std::sync::Arc;

use crate::types::{Body, BodyArg, SpilledBody};

/// An owned body that is about to be stored in a job record. The length of a `Small` body fits into two
/// bytes.
pub(crate) enum JobBody {
    Small(Box<[u8]>),
    Shared(Arc<Vec<u8>>),
    Spilled(SpilledBody),
}

/// A borrowed view of the body in a job record.
#[derive(Clone, Copy)]
pub(crate) enum BodyView<'a> {
    Small(&'a [u8]),
    Shared(&'a Arc<Vec<u8>>),
    Spilled(SpilledBody),
}

impl JobBody {
    #[inline]
    pub(crate) fn copied(bytes: &[u8]) -> JobBody {
        Body::copied(bytes).into()
    }

    #[inline]
    pub(crate) fn view(&self) -> BodyView<'_> {
        match self {
            JobBody::Small(bytes) => BodyView::Small(bytes),
            JobBody::Shared(bytes) => BodyView::Shared(bytes),
            JobBody::Spilled(at) => BodyView::Spilled(*at),
        }
    }
}

impl<'a> BodyView<'a> {
    #[inline(always)]
    pub(crate) fn len(self) -> usize {
        match self {
            BodyView::Small(bytes) => bytes.len(),
            BodyView::Shared(bytes) => bytes.len(),
            BodyView::Spilled(at) => at.len as usize,
        }
    }

    /// Returns the bytes, or the body's location on disk if it is spilled.
    #[inline(always)]
    pub(crate) fn bytes(self) -> Result<&'a [u8], SpilledBody> {
        match self {
            BodyView::Small(bytes) => Ok(bytes),
            BodyView::Shared(bytes) => Ok(bytes),
            BodyView::Spilled(at) => Err(at),
        }
    }

    #[inline(always)]
    pub(crate) fn spilled(self) -> Option<SpilledBody> {
        self.bytes().err()
    }

    /// Clones the body, or returns `None` if it is spilled.
    pub(crate) fn to_body(self) -> Option<Body> {
        match self {
            BodyView::Small(bytes) => Some(Body::Small(bytes.into())),
            BodyView::Shared(bytes) => Some(Body::Shared(Arc::clone(bytes))),
            BodyView::Spilled(_) => None,
        }
    }
}

impl From<Body> for JobBody {
    #[inline]
    fn from(body: Body) -> JobBody {
        match body {
            // Only a user of the library can construct a `Body::Small` of this length.
            Body::Small(bytes) if bytes.len() > usize::from(u16::MAX) => {
                JobBody::Shared(Arc::new(bytes.into()))
            }
            Body::Small(bytes) => JobBody::Small(bytes),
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

impl From<BodyView<'_>> for JobBody {
    fn from(body: BodyView<'_>) -> JobBody {
        match body {
            BodyView::Small(bytes) => Body::Small(bytes.into()).into(),
            BodyView::Shared(bytes) => JobBody::Shared(Arc::clone(bytes)),
            BodyView::Spilled(at) => JobBody::Spilled(at),
        }
    }
}

impl Clone for JobBody {
    fn clone(&self) -> JobBody {
        self.view().into()
    }
}

impl std::fmt::Debug for JobBody {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.view().bytes().fmt(f)
    }
}
