//! Job bodies, as the job table stores them ([`Body`]) and as requests and messages carry them ([`BodyArg`]).

use std::sync::Arc;

/// A job's body: a 16-byte handle to a heap allocation.
///
/// A small body has an allocation of exactly its length. From [`Body::SHARED_FROM`] bytes on, the allocation
/// is reference-counted, so that the body can be sent to a worker, a peer or a file without being copied.
#[derive(Clone, Debug)]
pub enum Body {
    /// A body shorter than [`Body::SHARED_FROM`].
    Small(Box<[u8]>),
    /// A body of at least [`Body::SHARED_FROM`] bytes.
    Shared(Arc<Vec<u8>>),
}

const _: () = assert!(size_of::<Body>() == 16);

impl Body {
    /// The length in bytes from which bodies are shared instead of copied. Sharing costs a second allocation
    /// and reference counting. The exact break-even point has not been measured.
    pub const SHARED_FROM: usize = 2048;

    /// Copies the bytes.
    pub fn copied(bytes: &[u8]) -> Body {
        if bytes.len() < Body::SHARED_FROM {
            Body::Small(bytes.into())
        } else {
            Body::Shared(Arc::new(bytes.to_vec()))
        }
    }

    /// Takes ownership of the bytes and releases their spare capacity.
    pub fn owned(mut bytes: Vec<u8>) -> Body {
        if bytes.len() < Body::SHARED_FROM {
            return Body::Small(bytes.into_boxed_slice());
        }
        bytes.shrink_to_fit();
        Body::Shared(Arc::new(bytes))
    }

    /// The bytes.
    pub fn bytes(&self) -> &[u8] {
        match self {
            Body::Small(bytes) => bytes,
            Body::Shared(bytes) => bytes,
        }
    }

    /// The length in bytes.
    #[cfg(feature = "internals")]
    pub fn len(&self) -> usize {
        self.bytes().len()
    }

    /// Whether the body is empty, which is allowed.
    #[cfg(feature = "internals")]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A body in a request or in a [`JobImage`](super::JobImage). Two values are equal if their bytes are.
#[derive(Clone, Debug)]
pub enum BodyArg<'a> {
    /// Borrowed from the read buffer. Storing it copies the bytes.
    Borrowed(&'a [u8]),
    /// Read from the socket into its own allocation. Storing it moves the bytes.
    Owned(Vec<u8>),
    /// The body of a stored job, shared with that job if it is long. Requests never contain this variant.
    Kept(Body),
}

impl BodyArg<'_> {
    /// The bytes.
    pub fn bytes(&self) -> &[u8] {
        match self {
            BodyArg::Borrowed(bytes) => bytes,
            BodyArg::Owned(bytes) => bytes,
            BodyArg::Kept(body) => body.bytes(),
        }
    }

    /// The length in bytes.
    pub fn len(&self) -> usize {
        self.bytes().len()
    }

    /// Whether the body is empty.
    #[cfg(feature = "internals")]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Converts the body into the form that the job table stores.
    #[inline]
    pub fn into_body(self) -> Body {
        match self {
            BodyArg::Borrowed(bytes) => Body::copied(bytes),
            BodyArg::Owned(bytes) => Body::owned(bytes),
            BodyArg::Kept(body) => body,
        }
    }
}

impl PartialEq for BodyArg<'_> {
    fn eq(&self, other: &BodyArg<'_>) -> bool {
        self.bytes() == other.bytes()
    }
}

impl Eq for BodyArg<'_> {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_are_the_same_on_both_sides_of_the_sharing_limit() {
        for len in [0, 1, Body::SHARED_FROM - 1, Body::SHARED_FROM, Body::SHARED_FROM + 1] {
            let bytes = vec![7u8; len];
            let borrowed = BodyArg::Borrowed(&bytes).into_body();
            let owned = BodyArg::Owned(bytes.clone()).into_body();
            let kept = BodyArg::Kept(owned.clone()).into_body();
            assert_eq!(borrowed.bytes(), &bytes[..]);
            assert_eq!(owned.bytes(), &bytes[..]);
            assert_eq!(kept.bytes(), &bytes[..]);
            assert_eq!(matches!(owned, Body::Shared(_)), len >= Body::SHARED_FROM);
        }
    }
}
