//! How long a batch was under way, so that the spans in it do not begin anew at its arrival.
//!
//! A batch bears the sender's time where a heartbeat has the instance ID. The clocks need not agree: the smallest recent difference
//! between them is taken for a batch without delay.

use super::header::{HEADER_LEN, MARKER};
use super::message::kind;
use crate::types::{Millis, UnixMillis};

const SENT_AT: usize = 87;

/// A difference counts for one or two generations, each of so many seconds in which batches arrive. A stall adds one such second,
/// however long it lasts.
const SECONDS_PER_GENERATION: u8 = 10;

/// Shorter delays are ordinary, and are left alone: otherwise a lease could seem to end before it does.
const TOLERANCE: Millis = Millis(20);

/// The difference between the clocks of a link's two ends.
#[derive(Clone, Copy, Debug)]
pub struct TransitClock {
    /// The smallest difference of the current generation, and of the one before.
    least: [i64; 2],
    seconds: u8,
    last_second: u64,
}

impl Default for TransitClock {
    fn default() -> TransitClock {
        TransitClock { least: [i64::MAX; 2], seconds: 0, last_second: 0 }
    }
}

impl TransitClock {
    /// When the frame was sent, by this node's clock. `now` if it does not say.
    pub fn sent_at(&mut self, frame: &[u8], now: UnixMillis) -> UnixMillis {
        let sent = has_place(frame).then(|| frame[SENT_AT..].first_chunk()).flatten();
        let Some(sent) = sent.map(|bytes| i64::from_be_bytes(*bytes)).filter(|sent| *sent > 0) else {
            return now;
        };
        let difference = (now.0 as i64).saturating_sub(sent);
        if std::mem::replace(&mut self.last_second, now.0 / 1000) != now.0 / 1000 {
            self.seconds = (self.seconds + 1) % SECONDS_PER_GENERATION;
            if self.seconds == 0 {
                self.least = [i64::MAX, self.least[0]];
            }
        }
        self.least[0] = self.least[0].min(difference);
        let delay = difference.abs_diff(self.least[0].min(self.least[1]));
        now - Millis(delay.saturating_sub(TOLERANCE.0))
    }
}

pub(super) fn stamp(frame: &mut [u8], now: UnixMillis) {
    if has_place(frame) {
        frame[SENT_AT..][..8].copy_from_slice(&now.0.to_be_bytes());
    }
}

/// An announced IPv6 address of more than 30 characters leaves no room.
fn has_place(frame: &[u8]) -> bool {
    frame.len() >= HEADER_LEN
        && frame[12..14] == kind::BATCH.to_be_bytes()
        && frame[102..106] == MARKER
        && frame[SENT_AT - 1] == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bus::internal::Message;
    use crate::bus::{Features, FrameWriter, Header};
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
