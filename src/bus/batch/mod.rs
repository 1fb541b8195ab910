//! Frames of type 16: any sequence of messages but PING, PONG and MEET, in a compact form, for peers that
//! announced [`Features::BATCH`](super::Features::BATCH).
//!
//! Behind the header stand messages, at least one, back to back. Integers are little-endian. A *number* has seven
//! bits in each byte, the lowest first, and the highest bit set in all bytes but the last. *Spans* are numbers of
//! milliseconds. A *name* is the number of its bytes and the bytes. Node IDs have 20 bytes, job IDs 24.
//!
//! A message begins with a byte whose lower five bits are its kind, which is the number of the type that RC1 has
//! for it; the upper three are flags.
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
//! | 18 HAVEJOBS  |                              | queue: name                                           |
//! | 19 SYNCJOB   |                              | job                                                   |
//! | 20 LOSTJOBS  |                              |                                                       |
//! | 31           |                              | kind: number, 4 bytes length, as many bytes           |
//! | 36 HELDBACK  |                              | job ID, pause: span, totals as in QUEUED              |
//! | 40 TRACE     |                              | job ID, time left: span, extras: as a name            |
//! | 41 ASKEND    |                              | job ID                                                |
//! | 42 ASKKEY    |                              | mark of the key: 16 bytes, question: number, job ID, 1 byte: 1 if the sender adds it |
//! | 43 KEYIS     |                              | mark, question, 1 byte answer, from answer 3 on a job ID, the job if it was asked for |
//! | 44 REPLJOBS  |                              | job; of each other one that was added with it: ID, 8 bytes creation time, body: name |
//! | 45 GOTJOBS   |                              | job IDs                                               |
//! | 46 ASKKEPT   |                              | question, first and last creation time, count: numbers; queue and filter: names |
//! | 48 ASKNAMES  |                              | what the names begin with: name                       |
//! | 49 NAMES     |                              | the same, then the names                              |
//! | 47 KEPT      |                              | question: number, 1 byte: 1 if there are no more; for each job its ID, and a name with what was kept |
//! | 50 GROUP     |                              | 1 byte: which word, and what the table below says     |
//! | 51 NEEDMATCHES |                            | queue and filter: names                               |
//! | 52 COMMIT    |                              | job IDs                                               |
//! | 53 TAKEJOBS  |                              | job IDs                                               |
//! | 54 LACKJOBS  |                              | job IDs                                               |
//! | 64 ASKPIECE  |                              | question: number, cursor: number, nothing else or a search |
//! | 65 PIECE     |                              | question, next cursor, jobs found: numbers; number of queues, queues in numbers; number of jobs, each with the time by which it is sorted, the length of its body, and the job |
//! | 66 ORDER     |                              | number of the order, 1 byte: 1 if the jobs end, a search |
//! | 67 ORDERDONE |                              | number of the order, jobs: numbers |
//!
//! Kinds 21 and 55 to 60 are described in `ownership.rs`.
//!
//! Answers of KEYIS: 0 free, 1 free but the job ID was used, 2 ask again; 3 a job has the key and waits, 4 a worker has it,
//! 5 it is over.
//!
//! Kind 38 is MATCH: a byte says which word it is, the next one is 1 if it says all or is about a poll, then follow the
//! number of jobs, the queue's name, and a node ID, which are 0 where the word has none.
//!
//! | word | 0    | 1        | 2     | 3    | 4    | 5       | 6       | 7          | 8       |
//! |------|------|----------|-------|------|------|---------|---------|------------|---------|
//! |      | SEEK | WITHDRAW | OFFER | POLL | CALL | MISSING | NOTHING | ASKPERMITS | PERMITS |
//!
//! Behind ASKPERMITS stand three more numbers: round, permits received, permits used. Behind PERMITS two: round, permits given.
//! Word 9 is INUSE.
//!
//! | word of GROUP | what follows |
//! |---------------|--------------|
//! | 0 ASKCLOCK    | question: number |
//! | 1 CLOCK       | question, clock: numbers |
//! | 2 ASKTURN     | token, place, jobs in flight: numbers; how long to remember: span; job ID; queue and group: names |
//! | 3 TURN        | token, clock: numbers; 1 byte: [`Verdict`](super::Verdict); the IDs of the jobs ahead |
//! | 4 ASKAGAIN    | token: number |
//!
//! All kinds from 32 on have the form of kind 31, and only go to peers that announced
//! [`Features::SKIPS`](super::Features::SKIPS). A peer skips such a message if it does not know the kind, and
//! bytes of it that stand behind those that it knows. So new kinds, and new fields at the end, need no feature.
//!
//! A job:
//!
//! | offset | size | field                                                         |
//! |--------|------|---------------------------------------------------------------|
//! | 0      | 24   | job ID                                                        |
//! | 24     | 1    | state in the low four bits; 16: there are extras              |
//! | 25     | 1    | flags                                                         |
//! | 26     | 2    | copies asked for                                              |
//! | 28     | 8    | creation time                                                 |
//! | 36     | …    | rest of its life: span                                        |
//! |        | …    | delay and retry as given: spans                               |
//! |        | …    | nacks and additional deliveries: numbers of up to 16 bits     |
//! |        | …    | queue and body: names                                         |
//! |        | …    | number of nodes that may hold the job, their IDs              |
//! |        | …    | extras, if there are any: as a name                           |
//!
//! Extras are only told to peers that announced [`Features::EXTRAS`](super::Features::EXTRAS).
//!
//! Flags without a meaning are not read. A message that cannot be read ends the batch, because nobody knows where the
//! next one begins. If it has its length in front, the next one is read.

mod decode;
mod encode;
mod entries;
mod ownership;

pub(crate) use encode::encode;
pub(super) use encode::{encode_your_jobs, put_with_length};
pub(crate) use entries::Entries;

/// Where the flags of a message begin.
const FLAG_SHIFT: u32 = 5;
/// The bits of the kind.
const KIND_MASK: u8 = (1 << FLAG_SHIFT) - 1;

/// Flags, beside those that a message has as a frame of its own.
mod flag {
    pub(super) const TOTALS: u8 = 1;
    pub(super) const KNOWN: u8 = 1;
    pub(super) const DONE: u8 = 1;
}

/// The bit beside the state that says that extras follow.
const HAS_EXTRAS: u8 = 16;

/// Where the numbers of a job begin.
const JOB_FIXED_LEN: usize = 36;
/// Length of the shortest job: five numbers, two names and a list of one byte each.
const JOB_MIN_LEN: usize = JOB_FIXED_LEN + 8;
