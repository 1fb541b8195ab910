//! Estimates how long a batch frame was in transit, so that the durations in it count from when it was sent.
//!
//! A batch carries the sender's time in the header bytes where a heartbeat has the instance ID. The clocks
//! need not agree: the smallest recent offset between send and receive time is taken to mean no delay (a
//! windowed minimum filter).

use super::header::{HEADER_LEN, MARKER};
use super::message::kind;
use crate::types::{Millis, UnixMillis};

/// The offset of the send time in the frame header.
const SENT_AT: usize = 87;

/// The length of a generation of the filter. An offset counts for one or two generations. Only seconds in
/// which a batch arrives are counted, so a stall adds one second however long it lasts.
const SECONDS_PER_GENERATION: u8 = 10;

/// Delays up to this are normal and are not corrected. Otherwise a lease could seem to end before it does.
const TOLERANCE: Millis = Millis(20);

/// Tracks the offset between the clocks at the two ends of a link.
#[derive(Clone, Copy, Debug)]
pub struct TransitClock {
    /// The smallest offset in the current generation and in the previous one, in milliseconds.
    min_offsets: [i64; 2],
    /// How many seconds with a batch the current generation has had.
    seconds: u8,
    /// The Unix second in which the last batch arrived.
    last_second: u64,
}

impl Default for TransitClock {
    fn default() -> TransitClock {
        TransitClock { min_offsets: [i64::MAX; 2], seconds: 0, last_second: 0 }
    }
}

impl TransitClock {
    /// Estimates when the frame was sent, by this node's clock. Returns `now` if the frame has no timestamp.
    pub fn sent_at(&mut self, frame: &[u8], now: UnixMillis) -> UnixMillis {
        let sent = has_time_field(frame).then(|| frame[SENT_AT..].first_chunk()).flatten();
        // A sender without a timestamp leaves the field zero.
        let Some(sent) = sent.map(|bytes| i64::from_be_bytes(*bytes)).filter(|sent| *sent > 0) else {
            return now;
        };
        let offset = (now.0 as i64).saturating_sub(sent);
        let second = now.0 / 1000;
        if second != self.last_second {
            self.last_second = second;
            self.seconds = (self.seconds + 1) % SECONDS_PER_GENERATION;
            if self.seconds == 0 {
                self.min_offsets = [i64::MAX, self.min_offsets[0]];
            }
        }
        self.min_offsets[0] = self.min_offsets[0].min(offset);
        let delay = offset.abs_diff(self.min_offsets[0].min(self.min_offsets[1]));
        now - Millis(delay.saturating_sub(TOLERANCE.0))
    }
}

/// Writes the send time into the header of a batch.
pub(super) fn stamp(frame: &mut [u8], now: UnixMillis) {
    if has_time_field(frame) {
        frame[SENT_AT..][..8].copy_from_slice(&now.0.to_be_bytes());
    }
}

/// Returns whether the frame is a batch with space for the timestamp. An announced IPv6 address of more than
/// 30 characters leaves none.
fn has_time_field(frame: &[u8]) -> bool {
    frame.len() >= HEADER_LEN
        && frame[12..14] == kind::BATCH.to_be_bytes()
        && frame[102..106] == MARKER
        && frame[SENT_AT - 1] == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bus::{Features, FrameWriter, Header, Message};
    use crate::types::NodeId;

    fn batch(sent: u64) -> Vec<u8> {
        let (sender, features) = (NodeId::from_bytes([1; 20]), Some(Features::OURS));
        let header = Header { sender, ip: None, port: 1, bus_port: None, leaving: false, features };
        let mut writer = FrameWriter::new();
        writer.set_features(features);
        writer.push_message(&header, &Message::LostJobs, UnixMillis(sent));
        writer.bytes().to_vec()
    }

    #[test]
    fn a_stall_counts_as_delay_and_a_lasting_shift_of_the_clocks_does_not() {
        let (mut clock, skew) = (TransitClock::default(), 500_000);
        let mut delay =
            |sent: u64, now: u64| now + skew - clock.sent_at(&batch(sent), UnixMillis(now + skew)).0;
        assert_eq!(delay(1_000, 1_001), 0);
        assert_eq!(delay(2_000, 2_015), 0);
        assert_eq!(delay(3_000, 603_001), 600_000 - TOLERANCE.0);
        assert_eq!(delay(603_000, 603_002), 0);
        let shifted: Vec<u64> =
            (604..625).map(|second| delay(second * 1000, second * 1000 + 5_001)).collect();
        assert_eq!((shifted[0], shifted[20]), (5_000 - TOLERANCE.0, 0));
    }
}
