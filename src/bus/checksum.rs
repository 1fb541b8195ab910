//! The optional checksum in the header of a bus frame: CRC-16/XMODEM (polynomial 0x1021, initial value 0, no
//! final XOR), as the `crc16` crate computes it.
//!
//! It detects every burst error of up to 16 bits, every odd number of flipped bits, and all but one in 65,536
//! of the other errors. That protects against faulty cables and memory, but not against an attacker.
//!
//! | offset | size | field                                                                          |
//! |--------|------|--------------------------------------------------------------------------------|
//! | 10     | 2    | the checksum with all bits inverted                                            |
//! | 134    | 2    | the checksum of the frame with both fields zero                                |
//! | 140    | 1    | 0xc5, the marker that there is a checksum                                      |
//!
//! A frame has a checksum if the marker is set or if the two fields are each other's complement. A 16-bit
//! burst error cannot undo both. The checksum does not cover its own field, so the inverted copy is needed to
//! detect a burst that spans the field and its neighbours. Disque 1.0-rc1 has zeros in all three fields.
//! Other fill patterns in these reserved bytes do not count as a checksum either.

use crc16::{CrcType, XMODEM};

use super::error::BusError;
use super::header::HEADER_LEN;

const INVERTED_AT: usize = 10;
const CHECKSUM_AT: usize = 134;
const MARKER_AT: usize = 140;
const MARKER: u8 = 0xc5;

/// Writes the checksum into a complete frame whose checksum fields are still zero.
pub(super) fn write(frame: &mut [u8]) {
    frame[MARKER_AT] = MARKER;
    let checksum = XMODEM::get(update(XMODEM::init(), frame));
    frame[CHECKSUM_AT..][..2].copy_from_slice(&checksum.to_be_bytes());
    frame[INVERTED_AT..][..2].copy_from_slice(&(!checksum).to_be_bytes());
}

/// Checks the checksum of a frame, if it has one.
pub(super) fn verify(head: &[u8; HEADER_LEN], body: &[u8]) -> Result<(), BusError> {
    let word = |at: usize| u16::from_be_bytes([head[at], head[at + 1]]);
    // `said` is the checksum that the frame claims to have.
    let (said, inverted, has_marker) = (word(CHECKSUM_AT), word(INVERTED_AT), head[MARKER_AT] == MARKER);
    if !has_marker && said != !inverted {
        return Ok(());
    }
    let mut head = *head;
    head[CHECKSUM_AT..][..2].fill(0);
    head[INVERTED_AT..][..2].fill(0);
    let computed = XMODEM::get(update(update(XMODEM::init(), &head), body));
    if has_marker && said == !inverted && said == computed {
        return Ok(());
    }
    Err(BusError::Checksum { said, computed })
}

/// The number of bytes that are processed at once.
const BLOCK: usize = 16;

/// The degree of the polynomial, and so the number of blocks that folding leaves.
const DEGREE: usize = 16;

/// Adds bytes to the CRC state. Long inputs are first folded into their last blocks, which needs no table.
///
/// Squaring a polynomial over GF(2) doubles its exponents. So x^16 + x^12 + x^5 + 1 also divides the same polynomial in
/// x^128, and a block may be replaced by adding it to those 4, 11 and 16 blocks further on.
fn update(state: u16, bytes: &[u8]) -> u16 {
    let (groups, rest) = bytes.as_chunks::<{ DEGREE * BLOCK }>();
    // Folding needs at least two groups of 16 blocks.
    let Some((last, early)) = groups.split_last().filter(|(_, early)| !early.is_empty()) else {
        return update_by_table(state, bytes);
    };
    // The initial state is treated as a block that precedes the input.
    let mut folded = [[0; BLOCK]; DEGREE];
    folded[DEGREE - 1][BLOCK - 2..].copy_from_slice(&state.to_be_bytes());
    // `folded` is a ring of the latest 16 blocks, so `folded[at]` still holds the one 16 blocks back.
    for group in early {
        for (at, block) in group.as_chunks::<BLOCK>().0.iter().enumerate() {
            let carried = xor(folded[(at + DEGREE - 4) % DEGREE], folded[(at + DEGREE - 11) % DEGREE]);
            folded[at] = xor(xor(*block, folded[at]), carried);
        }
    }
    // The last group only receives from earlier blocks, and is not folded any further.
    let mut remainder = [[0; BLOCK]; DEGREE];
    for (at, block) in last.as_chunks::<BLOCK>().0.iter().enumerate() {
        let carried = [4, 11, 16].into_iter().filter_map(|distance| folded.get(at + DEGREE - distance));
        remainder[at] = carried.fold(*block, |sum, block| xor(sum, *block));
    }
    update_by_table(update_by_table(0, remainder.as_flattened()), rest)
}

#[inline(always)]
fn xor(a: [u8; BLOCK], b: [u8; BLOCK]) -> [u8; BLOCK] {
    std::array::from_fn(|at| a[at] ^ b[at])
}

/// Adds bytes to the CRC state with the slicing-by-16 algorithm.
///
/// In a bytewise CRC, each lookup waits for the previous one. Here only the two lookups for the state do, and
/// the CPU runs the others in parallel. As in the `crc16` crate, the state is the remainder of the input
/// without appended zeros, so the last two bytes of a block are XORed in without a lookup.
// Inlined for a header, the loop is vectorized, which takes more instructions.
#[inline(never)]
fn update_by_table(mut state: u16, bytes: &[u8]) -> u16 {
    let (blocks, rest) = bytes.as_chunks::<BLOCK>();
    for block in blocks {
        let mut sum = u16::from_be_bytes([block[BLOCK - 2], block[BLOCK - 1]]);
        for at in 0..BLOCK - 2 {
            sum ^= SLICING_TABLES[at + 2][usize::from(block[at])];
        }
        let [high, low] = state.to_be_bytes();
        let from_state = SLICING_TABLES[0][usize::from(high)] ^ SLICING_TABLES[1][usize::from(low)];
        state = sum ^ from_state;
    }
    XMODEM::update(state, rest)
}

/// The slicing tables. They give the contribution of each byte to the state at the end of a block: two tables
/// for the bytes of the old state, then one for each of the block's first 14 bytes.
static SLICING_TABLES: [[u16; 256]; BLOCK] = {
    let mut tables = [[0; 256]; BLOCK];
    let mut at = 0;
    while at < BLOCK {
        let mut byte = 0;
        while byte < 256 {
            tables[at][byte] = shifted(byte as u16, 8 * (BLOCK + 1 - at));
            byte += 1;
        }
        at += 1;
    }
    tables
};

/// Returns the remainder of `state` followed by `bits` zero bits.
const fn shifted(mut state: u16, bits: usize) -> u16 {
    const POLYNOMIAL: u16 = 0x1021;
    let mut bit = 0;
    while bit < bits {
        let carry = state & 0x8000 != 0;
        state <<= 1;
        if carry {
            state ^= POLYNOMIAL;
        }
        bit += 1;
    }
    state
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blockwise_crc_equals_bytewise_crc() {
        let bytes: Vec<u8> = (0..1100_u32).map(|i| (i * 31 + i / 7) as u8).collect();
        for start in [0, 1, 500] {
            for end in start..bytes.len() {
                let bytes = &bytes[start..end];
                for state in [0, 0x1234] {
                    assert_eq!(update(state, bytes), XMODEM::update(state, bytes), "{start}..{end}");
                }
            }
        }
        assert_eq!(XMODEM::get(update(XMODEM::init(), b"123456789")), 0x31c3, "the published check value");
    }

    #[test]
    fn filler_in_the_reserved_bytes_is_not_read_as_a_checksum() {
        for filling in [0, 0xff, 0xee] {
            assert_eq!(verify(&[filling; HEADER_LEN], b"body"), Ok(()), "{filling:#x}");
        }
    }
}
