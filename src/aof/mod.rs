//! The append-only file (AOF), from which a restart loads jobs: its record format, its files, and the logic
//! that writes, rewrites and loads them.
//!
//! The AOF consists of a *base*, which is a snapshot, and the *logs* that were written since. A *rewrite*
//! replaces them with a new base and log. Both hold *frames*, which are records with their length and
//! checksums. A *torn tail* is the incomplete end of a file, which loading cuts off, and *damage* is an
//! invalid range before a valid record. A *segment* is a file of job bodies that were moved out of memory
//! (`segment.rs`). RC1 is Disque 1.0-rc1, whose files can be loaded too.
//!
//! The module is pure: it reaches files only through the trait [`FileLayer`]. The threads and the real files
//! are in `disk/`.
//!
//! * `record.rs`, `owner.rs`: the kinds of records and their encoding;
//! * `frame.rs`: the file header, and the checksummed frame around each record;
//! * `reader.rs`, `window.rs`, `rc1.rs`: parsing a file, which may be damaged, into records;
//! * `lost_header.rs`: reading a file whose header is destroyed;
//! * `segment.rs`, `segment_header.rs`: the files of bodies that do not fit in memory;
//! * `shared_bodies.rs`: deduplication of equal bodies;
//! * `group.rs`: records that are loaded atomically;
//! * `overlap.rs`: a log that is written before its predecessor is durable;
//! * `chain.rs`: which files make up the AOF;
//! * `layer.rs`, `load.rs`, `journal.rs`, `writer.rs`, `rewriter.rs`: reading and writing the files, on any
//!   file system.

mod chain;
mod frame;
pub(crate) mod group;
mod journal;
mod layer;
mod load;
mod lost_header;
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

pub(crate) use chain::Marker;
pub use chain::{Base, Chain, MissingFile, Names};
pub(crate) use frame::MAJOR_WITH_SHARED_BODIES;
pub use frame::{FRAME_HEADER_LEN, FileHeader, FileKind, Framer, HEADER_LEN, HeaderError};
pub use journal::Journal;
pub use layer::FileLayer;
pub use load::{Damage, LoadError, Loader, MAX_DAMAGES, Ready, Step, Summary};
pub(crate) use lost_header::recover_header;
pub use overlap::Overlap;
pub use owner::{Entry, OwnerRecord};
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
