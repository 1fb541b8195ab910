//! What a request carries beside [`Request`](super::request::Request), which is released and cannot gain fields.

/// The driver sets it for the step of one request, and resets it afterwards.
#[derive(Debug, Default)]
pub(crate) struct RequestContext {
    /// WORKING … PROGRESS.
    pub(crate) progress: Option<Vec<u8>>,
}
