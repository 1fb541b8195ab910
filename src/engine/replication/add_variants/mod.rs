//! The adds that need more than `adding/` does, and two optimizations.
//!
//! | Files | Variant |
//! | --- | --- |
//! | `batch.rs`, `batch_parts.rs` | the jobs of one ADDJOBS, which are added all or none |
//! | `sequence.rs`, `quorum.rs` | a job of an ordered group, which first needs a sequence number |
//! | `tentative.rs` | a job with a key, which is not delivered until another node has stored it |
//! | `offers.rs` | a job that is offered to the workers of other nodes while it waits for its replicas |
//! | `body_reference.rs` | a replica without its body, which the receiver probably has |

pub(crate) mod batch;
pub(crate) mod batch_parts;
pub(crate) mod body_reference;
pub(crate) mod offers;
pub(crate) mod quorum;
pub(crate) mod sequence;
pub(crate) mod tentative;
