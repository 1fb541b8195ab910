//! The numbers that identify each kind of bus message on the wire. `table.rs` describes the messages.
//!
//! Kinds up to 16 are also frame types. Higher kinds exist only inside a batch frame.

pub(in crate::bus) const PING: u16 = 0;
pub(in crate::bus) const PONG: u16 = 1;
pub(in crate::bus) const MEET: u16 = 2;
pub(in crate::bus) const FAIL: u16 = 3;
pub(in crate::bus) const REPLJOB: u16 = 4;
pub(in crate::bus) const GOTJOB: u16 = 5;
pub(in crate::bus) const ENQUEUE: u16 = 6;
pub(in crate::bus) const QUEUED: u16 = 7;
pub(in crate::bus) const SETACK: u16 = 8;
pub(in crate::bus) const WILLQUEUE: u16 = 9;
pub(in crate::bus) const GOTACK: u16 = 10;
pub(in crate::bus) const DELJOB: u16 = 11;
pub(in crate::bus) const NEEDJOBS: u16 = 12;
pub(in crate::bus) const YOURJOBS: u16 = 13;
pub(in crate::bus) const WORKING: u16 = 14;
pub(in crate::bus) const PAUSE: u16 = 15;
// Disque 1.0-rc1 knows only the kinds above.
pub(in crate::bus) const BATCH: u16 = 16;
// Inside a batch only.
pub(in crate::bus) const HOLDERS: u16 = 17;
pub(in crate::bus) const HAVEJOBS: u16 = 18;
pub(in crate::bus) const SYNCJOB: u16 = 19;
pub(in crate::bus) const LOSTJOBS: u16 = 20;
pub(in crate::bus) const END: u16 = 21;
// Introduces a length-prefixed message. The message's own kind follows, and is 32 or higher.
pub(in crate::bus) const WITH_LENGTH: u16 = 31;
pub(in crate::bus) const POLICYDIGESTS: u16 = 32;
pub(in crate::bus) const POLICIES: u16 = 33;
pub(in crate::bus) const CANCELLED: u16 = 34;
pub(in crate::bus) const TRACE: u16 = 40;
pub(in crate::bus) const ASKPIECE: u16 = 64;
pub(in crate::bus) const PIECE: u16 = 65;
pub(in crate::bus) const ORDER: u16 = 66;
pub(in crate::bus) const ORDERDONE: u16 = 67;
pub(in crate::bus) const ASKEND: u16 = 41;
pub(in crate::bus) const ASKKEY: u16 = 42;
pub(in crate::bus) const KEYIS: u16 = 43;
pub(in crate::bus) const REPLJOBS: u16 = 44;
pub(in crate::bus) const GOTJOBS: u16 = 45;
pub(in crate::bus) const ASKKEPT: u16 = 46;
pub(in crate::bus) const KEPT: u16 = 47;
pub(in crate::bus) const ASKNAMES: u16 = 48;
pub(in crate::bus) const NAMES: u16 = 49;
pub(in crate::bus) const GROUP: u16 = 50;
pub(in crate::bus) const NEEDMATCHES: u16 = 51;
pub(in crate::bus) const COMMIT: u16 = 52;
pub(in crate::bus) const TAKEJOBS: u16 = 53;
pub(in crate::bus) const LACKJOBS: u16 = 54;
pub(in crate::bus) const STATE: u16 = 55;
pub(in crate::bus) const BID: u16 = 56;
pub(in crate::bus) const CONSENT: u16 = 57;
pub(in crate::bus) const STORED: u16 = 58;
pub(in crate::bus) const SETTLED: u16 = 59;
pub(in crate::bus) const STOPPING: u16 = 60;
pub(in crate::bus) const ASKFIGURES: u16 = 35;
pub(in crate::bus) const HELDBACK: u16 = 36;
pub(in crate::bus) const MATCH: u16 = 38;
pub(in crate::bus) const FIGURES: u16 = 37;

// Kinds of `LinkNote`.
pub(in crate::bus) const HOSTNAME: u16 = 120;
pub(in crate::bus) const DUPLICATEID: u16 = 121;
pub(in crate::bus) const TLSPORT: u16 = 122;
pub(in crate::bus) const UNCONFIRMED: u16 = 123;
pub(in crate::bus) const UNINVITED: u16 = 124;
