//! Tests of AOF files with deduplicated bodies: intact, truncated and damaged.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::aof::frame::MAJOR_WITH_SHARED_BODIES;
use crate::aof::record::tests::sample_job;
use crate::aof::{FRAME_HEADER_LEN, FileHeader, FileKind, HEADER_LEN, Next, Reader};
use crate::types::extras::Tag;
use crate::types::{JobId, UnixMillis};

const SALT: u64 = 7;
/// The position of the kind in a frame header.
const KIND_AT: usize = 8;

/// Builds a job that looks derived from another job, as a topic's copies are. Only such jobs share bodies.
/// Every third one has extras (optional fields).
fn derived(number: u32, body: Vec<u8>) -> Record<'static> {
    let Record::Job(mut job) = sample_job(number) else { unreachable!("it is a job") };
    let mut id = *job.image.id.bytes();
    // The last two bytes of an ID are its TTL, and derived IDs have the maximum.
    id[22..].fill(0xff);
    (job.image.id, job.image.body) = (JobId::from_bytes(id), BodyArg::Owned(body));
    if number.is_multiple_of(3) {
        job.image.extras.set(Tag(3), b"extra");
    }
    Record::Job(job)
}

/// Builds plain jobs, and derived jobs whose few distinct bodies have lengths around the minimum for sharing.
fn mixed(seed: u64, count: u32) -> Vec<Record<'static>> {
    let mut rng = StdRng::seed_from_u64(seed);
    let record = |number| match rng.random_range(0..8) {
        0 => sample_job(number),
        // 62 to 68 bytes. Sharing begins at 64.
        kind => derived(number, vec![kind; 61 + usize::from(kind)]),
    };
    (0..count).map(record).collect()
}

fn encoded(record: &Record<'_>) -> Vec<u8> {
    let mut payload = Vec::new();
    record.encode(&mut payload);
    payload
}

/// An AOF log in memory, with the payloads from which it was built.
struct File {
    bytes: Vec<u8>,
    /// Where each frame begins, and where the last one ends.
    offsets: Vec<usize>,
    payloads: Vec<Vec<u8>>,
}

impl File {
    fn of(records: &[Record<'_>]) -> File {
        let header = FileHeader::new(FileKind::Log, 1, UnixMillis(1), SALT, NodeId::from_bytes([1; 20]));
        let (mut bytes, mut offsets) =
            (header.encode_as(MAJOR_WITH_SHARED_BODIES).to_vec(), vec![HEADER_LEN]);
        let (mut framer, mut sharing) = (Framer::new(SALT, HEADER_LEN as u64), BodySharing::default());
        for record in records {
            sharing.frame(&mut framer, record.kind(), &encoded(record), &mut bytes);
            offsets.push(bytes.len());
        }
        File { bytes, offsets, payloads: records.iter().map(encoded).collect() }
    }

    /// Returns the kind of each frame.
    fn kinds(&self) -> Vec<u8> {
        self.offsets[..self.payloads.len()].iter().map(|at| self.bytes[at + KIND_AT]).collect()
    }

    /// Returns whether the record with the index `record` depends on the frame with the index `frame`.
    fn needs(&self, record: usize, frame: usize) -> bool {
        let source = (self.offsets[frame] as u64).to_le_bytes();
        let is_sharing = self.bytes[self.offsets[record] + KIND_AT] == WITHOUT_BODY;
        // A frame without a body ends with the offset of the frame that has the body.
        record == frame || (is_sharing && self.bytes[..self.offsets[record + 1]].ends_with(&source))
    }
}

/// Returns the payloads of the readable records, with their bodies, and the number of unreadable bytes.
fn read(mut bytes: &[u8]) -> (Vec<Vec<u8>>, u64) {
    let (mut reader, mut payloads, mut lost) = (Reader::new(), Vec::new(), 0);
    loop {
        match reader.advance().expect("the header is whole") {
            Next::Record { record, .. } => payloads.push(encoded(&record)),
            Next::Unknown { kind, .. } => panic!("kind {kind} is unknown"),
            Next::Damaged { len, .. } => lost += len,
            Next::End { tail, .. } => return (payloads, lost + tail),
            Next::NeedMore => {
                _ = reader.fill(|room| std::io::Read::read(&mut bytes, room)).expect("it is only copied")
            }
        }
    }
}

#[test]
fn records_come_back_with_their_bodies() {
    for seed in 0..10 {
        let file = File::of(&mixed(seed, 300));
        assert_eq!(read(&file.bytes), (file.payloads.clone(), 0), "seed {seed}");
        assert!(file.kinds().iter().filter(|kind| **kind == WITHOUT_BODY).count() > 100, "seed {seed}");
    }
}

#[test]
fn short_bodies_and_those_of_plain_jobs_are_not_shared() {
    let shares =
        |record: Record<'_>| File::of(&[record.clone(), record]).kinds() == [WITH_BODY, WITHOUT_BODY];
    assert_eq!([63, 64].map(|len| shares(derived(1, vec![0; len]))), [false, true]);
    assert!(!shares(sample_job(1)));
}

#[test]
fn a_body_is_stored_again_after_its_last_use() {
    let records = Vec::from_iter((0..=MAX_USES).map(|number| derived(number, vec![1; 100])));
    let kinds = File::of(&records).kinds();
    let with_body = (0..kinds.len()).filter(|index| kinds[*index] == WITH_BODY);
    assert_eq!(Vec::from_iter(with_body), [0, MAX_USES as usize]);
}

#[test]
fn writer_and_reader_forget_a_body_at_the_same_byte() {
    // The first body has 100 bytes, so it stays in the window while the second has at most `WINDOW - 100`.
    for (between, kind) in [(WINDOW - 100, WITHOUT_BODY), (WINDOW - 99, WITH_BODY)] {
        let file =
            File::of(&[derived(1, vec![1; 100]), derived(2, vec![2; between]), derived(3, vec![1; 100])]);
        assert_eq!(file.kinds()[2], kind);
        assert!(read(&file.bytes) == (file.payloads, 0), "{between} bytes in between");
    }
    let file = File::of(&[1, 2].map(|number| derived(number, vec![1; WINDOW + 1])));
    assert_eq!(file.kinds(), [WITH_BODY, WITHOUT_BODY], "the last body stays, however long it is");
    assert!(read(&file.bytes) == (file.payloads, 0));
}

#[test]
fn different_bodies_with_one_checksum_stay_different() {
    // Bytes that end with their own checksum all have the same one.
    let body = |byte| [&[byte; 96][..], &crc32c::crc32c(&[byte; 96]).to_le_bytes()].concat();
    assert_eq!(crc32c::crc32c(&body(1)), crc32c::crc32c(&body(2)));
    let file = File::of(&[1, 2, 1].map(|byte| derived(byte.into(), body(byte))));
    assert_eq!(read(&file.bytes), (file.payloads, 0));
}

#[test]
fn a_truncated_file_yields_the_records_before_the_truncation() {
    let file = File::of(&mixed(1, 16));
    for len in HEADER_LEN..=file.bytes.len() {
        let whole = file.offsets.partition_point(|at| *at <= len) - 1;
        let expected = (file.payloads[..whole].to_vec(), (len - file.offsets[whole]) as u64);
        assert_eq!(read(&file.bytes[..len]), expected, "cut at {len}");
    }
}

#[test]
fn a_flipped_bit_loses_its_record_and_those_that_use_its_body() {
    let (file, mut rng) = (File::of(&mixed(2, 40)), StdRng::seed_from_u64(2));
    for hit in (0..40).cycle().take(400) {
        let mut bytes = file.bytes.clone();
        let at = rng.random_range(file.offsets[hit]..file.offsets[hit + 1]);
        bytes[at] ^= 1 << rng.random_range(0..8);
        let (lost, kept): (Vec<usize>, Vec<usize>) = (0..40).partition(|record| file.needs(*record, hit));
        let lost: usize = lost.iter().map(|record| file.offsets[record + 1] - file.offsets[*record]).sum();
        let kept = kept.iter().map(|record| file.payloads[*record].clone()).collect();
        assert_eq!(read(&bytes), (kept, lost as u64), "byte {at}");
    }
}

#[test]
fn a_valid_frame_with_a_wrong_payload_is_damage() {
    let file = File::of(&[1, 2].map(|number| derived(number, vec![1; 100])));
    // The valid payload of the second frame, which ends with the offset of the first.
    let valid = &file.bytes[file.offsets[1] + FRAME_HEADER_LEN..];
    // Refers to offset 5, where there is no frame.
    let other_source = [&valid[..valid.len() - 8], &5_u64.to_le_bytes()].concat();
    // Wraps a record that is not a job.
    let end = Record::End { records: 0 };
    let no_job = [&[end.kind()], &encoded(&end)[..]].concat();
    // Every truncation of the valid payload.
    let cut = (0..valid.len()).map(|len| (WITHOUT_BODY, valid[..len].to_vec()));
    for (kind, payload) in
        cut.chain([(WITHOUT_BODY, other_source), (WITH_BODY, no_job), (WITH_BODY, Vec::new())])
    {
        let mut bytes = file.bytes[..file.offsets[1]].to_vec();
        Framer::new(SALT, bytes.len() as u64).frame(kind, &payload, &mut bytes);
        let lost = (FRAME_HEADER_LEN + payload.len()) as u64;
        assert_eq!(read(&bytes), (file.payloads[..1].to_vec(), lost), "{payload:?}");
    }
}
