//! Converts between bytes and the hexadecimal and base64 digits of job IDs and node IDs, with lookup tables.

pub(super) const HEX: &[u8; 16] = b"0123456789abcdef";

/// Lookup tables with two digits for each 12-bit number and for each byte. Formatting must be fast, because
/// every job's ID is formatted at least twice.
pub(super) static BASE64_PAIRS: [[u8; 2]; 4096] = pairs_of(BASE64);
static HEX_PAIRS: [[u8; 2]; 256] = pairs_of(HEX);

const fn pairs_of<const PAIRS: usize>(digits: &[u8]) -> [[u8; 2]; PAIRS] {
    let (mut pairs, mut number) = ([[0; 2]; PAIRS], 0);
    while number < PAIRS {
        pairs[number] = [digits[number / digits.len()], digits[number % digits.len()]];
        number += 1;
    }
    pairs
}

/// Decodes hex digits into `bytes`. Returns the OR of their values, which has [`NO_DIGIT`] set if one is
/// invalid.
#[inline]
pub(super) fn hex_into(bytes: &mut [u8], text: &[u8]) -> u32 {
    let mut seen = 0;
    for (byte, pair) in bytes.iter_mut().zip(text.as_chunks::<2>().0) {
        let [high, low] = pair.map(usize::from);
        let word = HEX_VALUES[0][high] | HEX_VALUES[1][low];
        seen |= word;
        *byte = word as u8;
    }
    seen
}

#[inline]
pub(super) fn hex_from(text: &mut [u8], bytes: &[u8]) {
    for (pair, byte) in text.as_chunks_mut::<2>().0.iter_mut().zip(bytes) {
        *pair = HEX_PAIRS[usize::from(*byte)];
    }
}

pub(super) const BASE64: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
/// The bit that marks an invalid digit in the lookup tables.
pub(super) const NO_DIGIT: u32 = 1 << 31;
/// Lookup tables with the digit values for each position in a group, already shifted so that decoding only
/// ORs them. Parsing must be fast, because workers send an ID for every job.
pub(super) static BASE64_VALUES: [[u32; 256]; 4] =
    [base64_values(18), base64_values(12), base64_values(6), base64_values(0)];
static HEX_VALUES: [[u32; 256]; 2] = [digit_values(HEX, 4), digit_values(HEX, 0)];

/// Builds a table of each byte's shifted digit value, with [`NO_DIGIT`] for invalid bytes.
const fn digit_values(digits: &[u8], shift: u32) -> [u32; 256] {
    let mut values = [NO_DIGIT; 256];
    let mut i = 0;
    while i < digits.len() {
        values[digits[i] as usize] = (i as u32) << shift;
        i += 1;
    }
    values
}

/// Builds the table of shifted values for the digits of both base64 and base64url.
const fn base64_values(shift: u32) -> [u32; 256] {
    let mut values = digit_values(BASE64, shift);
    values[b'-' as usize] = values[b'+' as usize];
    values[b'_' as usize] = values[b'/' as usize];
    values
}
