//! The append-only file, from which a restart loads jobs: records, the files that hold them, and the writer's duties.
//!
//! Pure: bytes and values, and decisions about files behind the trait [`FileLayer`]. The threads and the real
//! files are in `disk/`.
//!
//! * `record.rs`: the vocabulary, and each record's bytes;
//! * `frame.rs`: the header of files, the frame around records;
//! * `reader.rs`, `window.rs`, `rc1.rs`: bytes to records, whatever has become of them;
//! * `segment.rs`, `segment_header.rs`: the files of bodies that do not fit in memory;
//! * `shared_bodies.rs`: equal bodies, stored once;
//! * `overlap.rs`: a log that is written before its predecessor is durable;
//! * `chain.rs`: which files make up the log;
//! * `layer.rs`, `load.rs`, `journal.rs`, `writer.rs`, `rewriter.rs`: reading and writing them, over any file
//!   system.

mod chain;
mod frame;
pub(crate) mod group;
mod journal;
mod layer;
mod load;
mod overlap;
mod owner;
mod rc1;
mod reader;
mod record;
mod rewriter;
mod segment;
mod segment_header;
mod shared_bodies;
#[cfg(test)]
mod tests;
mod window;
mod writer;

pub use chain::{Base, Chain, MissingFile, Names};
pub use frame::{FRAME_HEADER_LEN, FileHeader, FileKind, Framer, HEADER_LEN, HeaderError};
pub use journal::Journal;
pub use layer::FileLayer;
pub use load::{Damage, LoadError, Loader, MAX_DAMAGES, Ready, Step, Summary};
#[doc(hidden)]
pub use overlap::Overlap;
pub(crate) use owner::{Entry, OwnerRecord};
pub use rc1::{Flaw, Rc1Error, encode_rc1};
pub use reader::{Format, Next, ReadError, Reader};
pub use record::{Acked, JobRecord, MAX_PAYLOAD, Record, RecordError, Standing};
pub use rewriter::{BASE_SYNC_BYTES, BaseFrames, Finished, Origin, Rewriter};
pub(crate) use segment::{BodySource, read_body_with_reason, verify_body};
pub use segment::{NewSegment, SegmentReader, Unmoved, list_segments};
pub(crate) use segment_header::{
    Emptied, SEGMENT_HEADER_LEN, SegmentFault, emptied, empty_segment, segment_key,
};
pub use writer::{Failure, Health, LogFile, Progress, Seq, SyncPolicy, SyncTask, Writer};

/// The core's own types, which may grow.
pub(crate) mod internal {
    pub use super::owner::{Entry, OwnerRecord};
}
