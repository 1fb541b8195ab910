//! Tests of the AOF reader on intact, truncated and damaged files.
//!
//! A *group* of records is loaded all or none: `mark(n)` announces its `n` records, and `mark(0)` follows
//! them.

use proptest::collection::vec;
use proptest::prelude::*;

use super::record::tests::{any_record, sample_job};
use super::*;
use crate::types::{BodyArg, NodeId, UnixMillis};

const SALT: u64 = 0x1234_5678_9abc_def0;

/// Builds a file of these records. Also returns the offset of each frame, followed by the file's length.
fn file<'a>(records: impl IntoIterator<Item = &'a Record<'a>>) -> (Vec<u8>, Vec<u64>) {
    let header = FileHeader::new(FileKind::Log, 1, UnixMillis(1), SALT, NodeId::from_bytes([1; 20]));
    let mut bytes = header.encode().to_vec();
    let mut framer = Framer::new(SALT, HEADER_LEN as u64);
    let mut offsets = vec![framer.offset()];
    let mut payload = Vec::new();
    for record in records {
        payload.clear();
        record.encode(&mut payload);
        framer.frame(record.kind(), &payload, &mut bytes);
        offsets.push(framer.offset());
    }
    assert_eq!(framer.offset(), bytes.len() as u64);
    (bytes, offsets)
}

fn jobs(count: u32) -> Vec<Record<'static>> {
    (0..count).map(sample_job).collect()
}

/// Everything that a reader reported about a file.
#[derive(Debug, Default, PartialEq)]
struct ReadResult {
    /// The offset and the payload of each record.
    records: Vec<(u64, Vec<u8>)>,
    unknown: Vec<u8>,
    damaged: Vec<(u64, u64)>,
    /// Where the records end, and how many bytes follow.
    end: (u64, u64),
    header_damaged: bool,
}

impl ReadResult {
    fn offsets(&self) -> Vec<u64> {
        self.records.iter().map(|(at, _)| *at).collect()
    }

    fn is_clean(&self) -> bool {
        self.damaged.is_empty() && self.end.1 == 0 && !self.header_damaged
    }
}

/// Reads a file in chunks of at most `chunk_len` bytes.
fn read(mut bytes: &[u8], chunk_len: usize) -> Result<ReadResult, ReadError> {
    let mut reader = Reader::new();
    let mut result = ReadResult::default();
    loop {
        match reader.advance()? {
            Next::Record { at, end, record } => {
                let mut payload = Vec::new();
                record.encode(&mut payload);
                assert_eq!(end - at, (FRAME_HEADER_LEN + payload.len()) as u64);
                result.records.push((at, payload));
            }
            Next::Unknown { kind, .. } => result.unknown.push(kind),
            Next::Damaged { at, len } => result.damaged.push((at, len)),
            Next::End { at, tail } => {
                result.end = (at, tail);
                result.header_damaged = matches!(reader.format(), Some(Format::Framed { damaged: true, .. }));
                return Ok(result);
            }
            Next::NeedMore => {
                let n = chunk_len.min(bytes.len());
                let filled = reader.fill(|room| {
                    room[..n].copy_from_slice(&bytes[..n]);
                    Ok(n)
                });
                assert_eq!(filled.expect("it is only copied"), n);
                bytes = &bytes[n..];
            }
        }
    }
}

fn read_whole(bytes: &[u8]) -> ReadResult {
    read(bytes, 1 << 16).expect("the file can be read")
}

#[test]
fn any_flipped_bit_is_detected_and_loses_only_its_record() {
    // The time grows with the square of the number of records.
    let records = jobs(testkit::budget::tries(100));
    let count = records.len();
    let (whole, offsets) = file(&records);
    for at in 0..whole.len() {
        let mut bytes = whole.clone();
        bytes[at] ^= 1 << (at % 8);
        let result = read_whole(&bytes);
        assert!(!result.is_clean(), "byte {at} is not noticed");
        let hit = offsets.windows(2).position(|offset| (offset[0]..offset[1]).contains(&(at as u64)));
        let expected: Vec<u64> =
            (0..count).filter(|number| Some(*number) != hit).map(|number| offsets[number]).collect();
        assert_eq!(result.offsets(), expected, "byte {at}");
        match hit {
            None => assert!(result.header_damaged, "byte {at}"),
            Some(last) if last + 1 == count => {
                assert_eq!(result.end, (offsets[last], offsets[count] - offsets[last]), "byte {at}")
            }
            Some(hit) => {
                assert_eq!(result.damaged, [(offsets[hit], offsets[hit + 1] - offsets[hit])], "byte {at}");
                assert_eq!(result.end, (offsets[count], 0));
            }
        }
    }
}

#[test]
fn a_partly_written_record_is_a_torn_tail() {
    let (whole, offsets) = file(&jobs(3));
    for cut in offsets[2]..=offsets[3] {
        let result = read_whole(&whole[..cut as usize]);
        let (end, records) = if cut == offsets[3] { (offsets[3], 3) } else { (offsets[2], 2) };
        assert_eq!(result.end, (end, cut - end), "cut at {cut}");
        assert_eq!((result.records.len(), result.damaged.len()), (records, 0), "cut at {cut}");
    }
}

#[test]
fn a_partly_written_group_is_dropped_entirely() {
    let records = [jobs(1), vec![group::mark(3)], jobs(3)].concat();
    let (bytes, offsets) = file(&records);
    for chunk_len in [1, 100, bytes.len()] {
        assert_eq!(read(&bytes, chunk_len).unwrap().offsets(), offsets[..5]);
        for len in offsets[1]..offsets[5] {
            let result = read(&bytes[..len as usize], chunk_len).unwrap();
            assert_eq!((result.offsets(), result.end), (vec![offsets[0]], (offsets[1], len - offsets[1])));
        }
    }
    for len in offsets[2]..offsets[5] - 8 {
        for tail in [[0; 500], [0xa5; 500]] {
            let torn = [&bytes[..len as usize], &tail].concat();
            assert_eq!(read_whole(&torn).offsets(), offsets[..1], "cut at {len}");
        }
    }
}

#[test]
fn damage_in_a_group_loses_only_its_record() {
    let (bytes, offsets) = file(&[vec![group::mark(3)], jobs(3), vec![group::mark(0)]].concat());
    for at in offsets[0]..offsets[5] {
        let mut bytes = bytes.clone();
        bytes[at as usize] ^= 1;
        assert_eq!(read_whole(&bytes).records.len(), 4, "offset {at}");
    }
}

#[test]
fn a_group_with_a_block_that_a_power_loss_left_empty_is_skipped_whole() {
    // Frame 0 is a job, 1 to 8 are the first group with its marks, 9 and 10 are jobs, and 11 to 18 are the
    // second group.
    let group = [vec![group::mark(6)], jobs(6), vec![group::mark(0)]].concat();
    let (whole, offsets) = file(&[jobs(1), group.clone(), jobs(2), group].concat());
    for (from, to) in (1..7).flat_map(|from| (from + 1..9).map(move |to| (from, to))) {
        for (offset, chunk_len) in [(0, 100), (5, whole.len()), (20, 7)] {
            let mut bytes = whole.clone();
            // The zeros begin at, within or after the 12-byte header of frame `from`, and end in the payload
            // of frame `to`.
            bytes[offsets[from] as usize + offset..offsets[to] as usize + 15].fill(0);
            let kept = read(&bytes, chunk_len).unwrap().offsets();
            assert!(!kept.iter().any(|at| offsets[2..8].contains(at)), "{from}+{offset}..{to}: {kept:?}");
            assert!(
                kept[0] == offsets[0] && kept.ends_with(&offsets[9..19]),
                "{from}+{offset}..{to}: {kept:?}"
            );
        }
    }
}

#[test]
fn records_of_an_earlier_release_after_a_torn_group_are_kept() {
    // A server logs `Slots` when it starts, so this group of nine was interrupted by a restart.
    let (bytes, offsets) =
        file(&[vec![group::mark(9)], jobs(1), vec![Record::Slots { key: [1, 2] }], jobs(1)].concat());
    assert_eq!(read_whole(&bytes).offsets(), offsets[..4]);
}

#[test]
fn zeros_and_garbage_after_a_truncated_record_are_a_torn_tail() {
    let (whole, offsets) = file(&jobs(3));
    let garbage: Vec<u8> = (0..5000_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    // A stale block: the file's own beginning, at another offset.
    let stale = [&whole[..], &whole[..]].concat();
    for cut in offsets[2]..=offsets[3] {
        for tail in [&[0; 4096][..], &garbage, &stale, b"\n"] {
            let bytes = [&whole[..cut as usize], tail].concat();
            let result = read_whole(&bytes);
            let (end, records) = if cut == offsets[3] { (offsets[3], 3) } else { (offsets[2], 2) };
            assert_eq!(result.records.len(), records, "cut at {cut}");
            assert_eq!(result.end, (end, bytes.len() as u64 - end), "cut at {cut}");
        }
    }
}

#[test]
fn a_file_that_was_never_written_to_is_empty() {
    let (whole, _) = file(&[]);
    for bytes in [&[][..], &whole[..1], &whole[..HEADER_LEN - 1], &[0; 100], &[0; 10_000]] {
        let result = read_whole(bytes);
        assert_eq!((result.records.len(), result.end), (0, (0, bytes.len() as u64)));
    }
    assert_eq!(read_whole(&whole).end, (HEADER_LEN as u64, 0));
    let mut other = [0; 10_000];
    other[9_999] = 1;
    assert_eq!(read(&other, 10_000), Err(ReadError::Header(HeaderError::NotOurs)));
    assert_eq!(read(&[b'x'; 300], 10), Err(ReadError::Header(HeaderError::NotOurs)));
}

/// A job body is never mistaken for a record, even if the frame around it is damaged.
#[test]
fn frames_inside_a_body_are_never_read_as_records() {
    let (inner, _) = file(&jobs(5));
    let mut records = jobs(3);
    let Record::Job(job) = &mut records[1] else { unreachable!("they are jobs") };
    job.image.body = BodyArg::Owned([&inner[..], &inner[HEADER_LEN..], &[0; 7], &inner[..]].concat());
    let (whole, offsets) = file(&records);
    for damaged in 0..FRAME_HEADER_LEN {
        let mut bytes = whole.clone();
        bytes[offsets[1] as usize + damaged] ^= 0x10;
        let result = read_whole(&bytes);
        assert_eq!(result.offsets(), [offsets[0], offsets[2]]);
        assert_eq!(result.damaged, [(offsets[1], offsets[2] - offsets[1])]);
    }
}

#[test]
fn adjacent_damaged_records_form_one_damaged_range() {
    let (mut bytes, offsets) = file(&jobs(10));
    for hit in [offsets[3] + 50, offsets[4] + 2, offsets[5] + 11, offsets[8] + 100] {
        bytes[hit as usize] ^= 1;
    }
    let result = read_whole(&bytes);
    assert_eq!(
        result.damaged,
        [(offsets[3], offsets[6] - offsets[3]), (offsets[8], offsets[9] - offsets[8])]
    );
    assert_eq!(result.records.len(), 6);
}

#[test]
fn a_hole_loses_only_the_records_that_it_overlaps() {
    let (whole, offsets) = file(&jobs(6));
    // Simulates an unreadable disk block: the bytes after the hole keep their offsets.
    for (from, to) in
        [(offsets[1], offsets[4]), (offsets[1] + 5, offsets[4] - 5), (offsets[2] - 1, offsets[2] + 1)]
    {
        let mut bytes = whole.clone();
        bytes[from as usize..to as usize].fill(0);
        let result = read_whole(&bytes);
        let lost = |at: &u64| {
            let next = offsets[offsets.iter().position(|offset| offset == at).expect("a place") + 1];
            *at < to && next > from
        };
        let expected: Vec<u64> = offsets[..6].iter().filter(|at| !lost(at)).copied().collect();
        assert_eq!(result.offsets(), expected, "{from}..{to}");
        assert_eq!(result.damaged.len(), 1);
    }
}

#[test]
fn kinds_of_a_later_minor_version_are_skipped_and_counted() {
    let header = FileHeader {
        minor: 7,
        ..FileHeader::new(FileKind::Log, 1, UnixMillis(1), SALT, NodeId::from_bytes([1; 20]))
    };
    assert!(header.is_newer());
    let mut bytes = header.encode().to_vec();
    let mut framer = Framer::new(SALT, HEADER_LEN as u64);
    framer.frame(200, b"of the future", &mut bytes);
    // Kind 7 is `Flushed`, which this version knows.
    framer.frame(7, b"", &mut bytes);
    let result = read_whole(&bytes);
    assert_eq!((result.unknown, result.records.len(), result.end.1), (vec![200], 1, 0));
}

proptest! {
    #[test]
    fn every_file_is_read_back_with_any_chunk_size(records in vec(any_record(), 0..30), chunk_len in 1..2000_usize) {
        let (bytes, offsets) = file(&records);
        let result = read(&bytes, chunk_len).expect("a good file");
        prop_assert!(result.is_clean());
        prop_assert_eq!(result.end, (bytes.len() as u64, 0));
        prop_assert_eq!(&result.offsets()[..], &offsets[..records.len()]);
        for ((_, payload), record) in result.records.iter().zip(&records) {
            let mut expected = Vec::new();
            record.encode(&mut expected);
            prop_assert_eq!(payload, &expected);
        }
    }

    #[test]
    fn the_chunk_size_does_not_affect_how_a_damaged_file_is_read(
        records in vec(any_record(), 1..10),
        hits in vec((any::<prop::sample::Index>(), 1..=255_u8), 1..5),
        cut: prop::sample::Index,
        chunk_len in 1..500_usize,
    ) {
        let (mut bytes, _) = file(&records);
        let len = bytes.len();
        for (at, change) in hits {
            bytes[HEADER_LEN.min(len - 1) + at.index(len - HEADER_LEN.min(len - 1))] ^= change;
        }
        bytes.truncate(HEADER_LEN + cut.index(len - HEADER_LEN + 1));
        prop_assert_eq!(read(&bytes, chunk_len), read(&bytes, 1 << 20));
    }

    #[test]
    fn any_bytes_are_read_without_a_panic(start in 0..3_usize, bytes in vec(any::<u8>(), 0..600), chunk_len in 1..100_usize) {
        let (header, _) = file(&[]);
        let front = [&[][..], &header, b"*2\r\n$7\r\nLOADJOB\r\n$"][start];
        let bytes = [front, &bytes].concat();
        if let Ok(result) = read(&bytes, chunk_len) {
            let (end, tail) = result.end;
            prop_assert_eq!(end + tail, bytes.len() as u64);
        }
    }
}
