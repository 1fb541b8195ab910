//! The batch frame (type 16), which packs any sequence of messages except PING, PONG and MEET in a compact
//! form. It is sent only to peers that have announced their features.
//!
//! The header is followed by one or more messages, without padding. Fixed-size integers are little-endian. A
//! *number* is a LEB128 varint: seven bits per byte, lowest first, with the top bit set in all bytes but the
//! last. A *span* is a number of milliseconds. A *name* is a byte string, preceded by its length as a number.
//! Node IDs have 20 bytes, and job IDs 24.
//!
//! The low five bits of a message's first byte are its kind, and the top three bits are flags. A message
//! that Disque 1.0-rc1 (RC1) also has keeps its frame type as its kind. `bus/message/table.rs` says what each
//! message means.
//!
//! | kind         | flags                        | what follows                                          |
//! |--------------|------------------------------|-------------------------------------------------------|
//! | 3 FAIL       |                              | node ID                                               |
//! | 4 REPLJOB    | 1 do not confirm             | job                                                   |
//! | 5 GOTJOB     |                              | job ID                                                |
//! | 6 ENQUEUE    |                              | job ID, delay: span                                   |
//! | 7 QUEUED     | 1 totals, 2 nack, 4 delivery | job ID; totals: 2 bytes nacks, 2 bytes additional deliveries |
//! | 8 SETACK     | 1 a worker has done it       | job ID, 4 bytes digest, nodes known: number           |
//! | 9 WILLQUEUE  |                              | job ID                                                |
//! | 10 GOTACK    | 1 known                      | job ID                                                |
//! | 11 DELJOB    |                              | job ID                                                |
//! | 12 NEEDJOBS  |                              | jobs wanted: number, queue: name                      |
//! | 13 YOURJOBS  |                              | number of jobs, the jobs                              |
//! | 14 WORKING   |                              | job ID                                                |
//! | 15 PAUSE     | 1 input, 2 output            | queue: name                                           |
//! | 17 HOLDERS   |                              | job ID, number of nodes, their IDs                    |
//! | 19 SYNCJOB   |                              | job                                                   |
//! | 20 LOSTJOBS  |                              |                                                       |
//! | 31           |                              | kind: number, 4 bytes length, as many bytes           |
//! | 32 POLICYDIGESTS |                              | digests, 8 bytes each                                 |
//! | 33 POLICIES  |                              | for each row: 8 bytes clock, node ID, 1 byte: 1 if it has a value; queue, field and value: names |
//! | 34 CANCELLED |                              | job IDs                                               |
//! | 35 ASKFIGURES |                              | request ID, scan position, count: numbers; an optional queue: name |
//! | 37 FIGURES   |                              | request ID: number, 1 byte: 1 if there are no more; for each queue its name, the number of its statistics, and those: numbers |
//! | 40 TRACE     |                              | job ID, time left: span, extras: as a name            |
//! | 41 ASKEND    |                              | job ID                                                |
//! | 42 ASKKEY    |                              | hash of the key: 16 bytes, request ID: number, job ID, 1 byte: 1 if the sender adds it |
//! | 43 KEYIS     |                              | hash of the key, request ID, 1 byte answer, from answer 3 on a job ID, the job if it was asked for |
//! | 44 REPLJOBS  |                              | job; for each sibling job: ID, 8 bytes creation time, body: name |
//! | 45 GOTJOBS   |                              | job IDs                                               |
//! | 46 ASKKEPT   |                              | request ID, first and last creation time, count: numbers; queue and filter: names |
//! | 47 KEPT      |                              | request ID: number, 1 byte: 1 if there are no more; for each job its ID, and a name with the retained data |
//! | 50 GROUP     |                              | 1 byte: subtype, then the fields in the table below   |
//! | 51 NEEDMATCHES |                            | queue and filter: names                               |
//! | 52 COMMIT    |                              | job IDs                                               |
//! | 54 LACKJOBS  |                              | job IDs                                               |
//! | 64 ASKPIECE  |                              | request ID: number, cursor: number, an optional search |
//! | 65 PIECE     |                              | request ID, next cursor, jobs found: numbers; number of queues, their statistics; number of jobs, each with the time by which it is sorted, the length of its body, and the job |
//! | 66 ORDER     |                              | ID of the bulk operation: number, 1 byte: 1 if the jobs end, a search |
//! | 67 ORDERDONE |                              | ID of the bulk operation, jobs: numbers               |
//! | 68 ASKUNWRITTEN |                           | request ID, age in milliseconds: numbers; queue: name |
//! | 69 UNWRITTEN |                              | request ID: number, 1 byte: 1 while writing, 1 byte: 1 while failing |
//! | 81 ASKENDS   |                              | job IDs                                               |
//! | 82 OPENJOBS  |                              | job IDs                                               |
//! | 85 ASKSHOW   |                              | request ID: number; job ID; 1 byte: 1 to follow redrives; optionally 1 byte: the detail |
//! | 96 ASKSHOWS  |                              | request ID: number; job IDs                           |
//! | 86 SHOWN     |                              | request ID; for each job: the job; term, and time to its requeue plus one or 0: numbers; 4 bytes: status, 1 if the body is left out, 1 if an owner follows, 1 if a worker follows; the owner's node ID; the worker's time of delivery, address and name |
//! | 87 TRYPERMITS |                             | round, received, used, wanted: numbers; queue: name   |
//! | 100 WANTJOBS, 101 HAVEJOBS |                | see `routing.rs`                                      |
//! | 102 to 106   |                              | see `permits.rs`                                      |
//! | 107 to 110   |                              | see `fates.rs`                                        |
//! | 135 ASKPAGE, 136 PAGE |                     | see `pages.rs`                                        |
//!
//! Kinds 21 and 55 to 60 are described in `ownership.rs`.
//!
//! The answer codes of KEYIS: 0 the key is free; 1 it is free, but the job ID was used; 2 ask again; 3 a
//! waiting job has the key; 4 a worker has that job; 5 that job has ended.
//!
//! Kind 38 is MATCH. Its fields are a subtype byte, a zero byte, the number of permits wanted, the queue's name and
//! 20 zero bytes. Subtype 7, ASKPERMITS, has three more numbers: round, permits received and permits used. Subtype 8,
//! PERMITS, has two: round and permits granted. Subtype 9 is INUSE. The subtypes 0 to 6 are retired.
//!
//! | GROUP subtype | what follows |
//! |---------------|--------------|
//! | 0 ASKCLOCK    | request ID: number |
//! | 1 CLOCK       | request ID, clock: numbers |
//! | 2 ASKTURN     | token, sequence number, jobs in flight: numbers; how long to remember: span; job ID; queue and group: names |
//! | 3 TURN        | token, clock: numbers; 1 byte: [`Verdict`](super::Verdict); the IDs of the jobs ahead |
//! | 4 ASKAGAIN    | token: number |
//!
//! All kinds from 32 on are length-prefixed, in the form of kind 31. A peer skips unknown kinds and unknown trailing
//! bytes, so new kinds and new trailing fields need no negotiation.
//!
//! A job:
//!
//! | offset | size | field                                                         |
//! |--------|------|---------------------------------------------------------------|
//! | 0      | 24   | job ID                                                        |
//! | 24     | 1    | state in the low four bits; 16: there are extras              |
//! | 25     | 1    | flags                                                         |
//! | 26     | 2    | replicas requested                                            |
//! | 28     | 8    | creation time                                                 |
//! | 36     | …    | remaining lifetime: span                                      |
//! |        | …    | delay and retry as given: spans                               |
//! |        | …    | nacks and additional deliveries: numbers of up to 16 bits     |
//! |        | …    | queue and body: names                                         |
//! |        | …    | number of nodes that may hold the job, their IDs              |
//! |        | …    | extras, if there are any: as a name                           |
//!
//! Unknown flags are ignored. A malformed message ends the batch, because the start of the next one is
//! unknown. If the malformed message has a length prefix, decoding continues after it.

mod decode;
mod encode;
mod entries;
mod fates;
mod ownership;
mod pages;
mod payload;
mod permits;
mod routing;

pub(crate) use encode::encode;
pub(super) use encode::{encode_your_jobs, put_with_length};
pub(crate) use entries::Entries;

/// The position of the flags in the first byte of a message.
const FLAG_SHIFT: u32 = 5;
/// The bits of the first byte that hold the kind.
const KIND_MASK: u8 = (1 << FLAG_SHIFT) - 1;

/// Flags that exist only in batches. `message::flag` has those that standalone frames use too.
mod flag {
    /// In QUEUED: the job's counts of nacks and additional deliveries follow.
    pub(super) const TOTALS: u8 = 1;
    /// In GOTACK: the sender knew the job.
    pub(super) const KNOWN: u8 = 1;
    /// In SETACK: a worker has done the job.
    pub(super) const DONE: u8 = 1;
}

/// The bit in a job's state byte that is set if the job has extras.
const HAS_EXTRAS: u8 = 16;

/// The length of the fixed-size fields at the start of a job.
const JOB_FIXED_LEN: usize = 36;
/// The length of the shortest job: the fixed fields, and one byte each for five numbers, two names and a
/// list.
const JOB_MIN_LEN: usize = JOB_FIXED_LEN + 8;
