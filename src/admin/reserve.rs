//! What INFO and the metrics show of the disk reserve: the space that must stay free so that the node can
//! finish its existing jobs.

/// The last measurement of the disk that has the append-only file.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReserveStats {
    pub(crate) free_bytes: u64,
    pub(crate) reserve_bytes: u64,
    /// Only the reserve is left, so new jobs are refused.
    pub(crate) is_low: bool,
}
