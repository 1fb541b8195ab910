//! Tests of the encoding of AOF records, and record generators for the other AOF tests.

use super::*;
use crate::types::Millis;
use crate::types::extras::Tag;
use proptest::collection::vec;
use proptest::prelude::*;

/// Generates a record of any kind.
pub(crate) fn any_record() -> impl Strategy<Value = Record<'static>> {
    let nodes = || vec(any::<[u8; 20]>().prop_map(NodeId::from_bytes), 0..5).prop_map(Cow::Owned);
    let id = || any::<[u8; 24]>().prop_map(JobId::from_bytes);
    prop_oneof![
        4 => any_job().prop_map(Record::Job),
        1 => (id(), any::<(u64, u16, u16, u8, bool)>()).prop_map(|(id, rest)| {
            let (requeue_at, nacks, additional_deliveries, flags, queued) = rest;
            let requeue_at = UnixMillis(requeue_at);
            Record::Standing(Standing { id, requeue_at, nacks, additional_deliveries, flags, queued })
        }),
        1 => (id(), nodes()).prop_map(|(id, holders)| Record::Holders { id, holders }),
        1 => (id(), any::<u64>(), nodes(), nodes()).prop_map(|(id, at, holders, confirmed)| {
            Record::Acked(Acked { id, expires_at: UnixMillis(at), holders, confirmed })
        }),
        1 => id().prop_map(|id| Record::Forgotten { id }),
        1 => (vec(any::<u8>(), 0..40), any::<(bool, bool)>()).prop_map(|(queue, (input, output))| {
            Record::Pause { queue: Cow::Owned(queue), input, output }
        }),
        1 => (id(), any::<u64>(), vec(any::<u8>(), 0..9)).prop_map(|(id, until, value)| {
            let mut extras = Extras::NONE;
            extras.set(Tag(3), &value);
            Record::Trace { id, until: UnixMillis(until), extras }
        }),
        1 => Just(Record::Flushed),
        // Leaves the top bit clear, because it would make the record a group mark (`group.rs`).
        1 => (0..1_u64 << 63).prop_map(|records| Record::End { records }),
        1 => any::<[u64; 2]>().prop_map(|key| Record::Slots { key }),
    ]
}

fn any_job() -> impl Strategy<Value = JobRecord<'static>> {
    let numbers = any::<([u8; 24], u64, u64, u64, u32, u32, u16, u16, u16, u8)>();
    let extras = prop_oneof![Just(None), vec(any::<u8>(), 0..9).prop_map(Some)];
    let parts = (vec(any::<u8>(), 0..40), vec(any::<u8>(), 0..300), vec(any::<[u8; 20]>(), 0..4), extras);
    (numbers, 1..=2_u8, parts).prop_map(|(numbers, state, (queue, body, nodes, extra))| {
        let mut extras = Extras::NONE;
        extra.iter().for_each(|value| extras.set(Tag(77), value));
        let (id, ctime, expires_at, requeue_at, delay, retry, replicate, nacks, extra, flags) = numbers;
        let image = JobImage {
            id: JobId::from_bytes(id),
            state,
            flags,
            replicate,
            expires_at: UnixMillis(expires_at),
            ctime: Ctime(ctime),
            delay: Span32::from_bits(delay),
            retry: Span32::from_bits(retry),
            nacks,
            additional_deliveries: extra,
            queue: Cow::Owned(queue),
            body: BodyArg::Owned(body),
            nodes: Cow::Owned(nodes.into_iter().map(NodeId::from_bytes).collect()),
            extras,
        };
        JobRecord { image, requeue_at: UnixMillis(requeue_at) }
    })
}

/// Builds a job with a 100-byte body, whose ID and content depend on `number`.
pub(crate) fn sample_job(number: u32) -> Record<'static> {
    let mut random = [0; 18];
    random[..4].copy_from_slice(&number.to_be_bytes());
    let image = JobImage {
        id: JobId::new([1; 4], random, Millis(86_400_000), true),
        state: JobRecord::QUEUED,
        flags: 1,
        replicate: 1,
        expires_at: UnixMillis(1_795_400_000_000),
        ctime: Ctime(1_795_315_000_000_000_000 + u64::from(number)),
        delay: Span32::ZERO,
        retry: Span32::new(Millis(300_000)),
        nacks: 0,
        additional_deliveries: 0,
        queue: Cow::Borrowed(b"emails"),
        body: BodyArg::Owned(vec![number as u8; 100]),
        nodes: Cow::Owned(vec![NodeId::from_bytes([1; 20])]),
        extras: Extras::NONE,
    };
    Record::Job(JobRecord { image, requeue_at: UnixMillis(1_795_315_300_000) })
}

fn payload(record: &Record<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    record.encode(&mut out);
    out
}

#[test]
fn the_fields_of_a_job_have_the_documented_offsets() {
    let Record::Job(mut job) = sample_job(7) else { unreachable!("it is a job") };
    job.image.nacks = 0x0102;
    job.image.nodes = Cow::Owned(vec![NodeId::from_bytes([9; 20])]);
    let bytes = payload(&Record::Job(job.clone()));
    assert_eq!(bytes.len(), 72 + 6 + 20 + 100);
    assert_eq!(bytes[..24], job.image.id.bytes()[..]);
    assert_eq!(bytes[32..40], 1_795_400_000_000_u64.to_le_bytes());
    assert_eq!(bytes[40..48], 1_795_315_300_000_u64.to_le_bytes());
    assert_eq!(bytes[52..56], 300_u32.to_le_bytes());
    assert_eq!(bytes[58..60], [2, 1]);
    assert_eq!((bytes[62], bytes[63]), (1, 2));
    assert_eq!(&bytes[72..78], b"emails");
    assert_eq!(bytes[78..98], [9; 20]);
    assert_eq!(bytes[98..], [7; 100]);
}

#[test]
fn an_unknown_kind_is_distinguished_from_damage() {
    let nodes = &mut Vec::new();
    assert_eq!(Record::decode(99, b"whatever", nodes), Ok(None));
    assert_eq!(Record::decode(FLUSHED, b"x", nodes), Err(RecordError::Lengths));
    assert_eq!(Record::decode(PAUSE, b"\x04q", nodes), Err(RecordError::Field("pause")));
    let mut standing = payload(&Record::Standing(Standing {
        id: JobId::from_bytes([1; 24]),
        requeue_at: UnixMillis(1),
        nacks: 0,
        additional_deliveries: 0,
        flags: 0,
        queued: true,
    }));
    assert_eq!(standing.len(), 38);
    standing[37] = 3;
    assert_eq!(Record::decode(STANDING, &standing, nodes), Err(RecordError::Field("state")));
}

proptest! {
    #[test]
    fn every_record_round_trips(record in any_record()) {
        let bytes = payload(&record);
        let nodes = &mut Vec::new();
        prop_assert_eq!(Record::decode(record.kind(), &bytes, nodes), Ok(Some(record.clone())));
    }

    #[test]
    fn a_truncated_record_is_invalid_unless_its_last_field_has_no_length(record in any_record(), cut: prop::sample::Index) {
        let bytes = payload(&record);
        prop_assume!(!bytes.is_empty());
        let cut = cut.index(bytes.len());
        let nodes = &mut Vec::new();
        let outcome = Record::decode(record.kind(), &bytes[..cut], nodes);
        // Bodies, the names of paused queues and the extras of completion records extend to the end of the
        // payload, so truncation can yield another valid record. Only the frame's length and checksum detect
        // that.
        if !matches!(record, Record::Job(_) | Record::Pause { .. } | Record::Trace { .. }) {
            prop_assert!(outcome.is_err());
        }
    }

    #[test]
    fn any_payload_that_decodes_also_round_trips(kind in 0..13_u8, bytes in vec(any::<u8>(), 0..200)) {
        let nodes = &mut Vec::new();
        if let Ok(Some(record)) = Record::decode(kind, &bytes, nodes) {
            let again = payload(&record);
            prop_assert_eq!(again.len(), bytes.len());
            let nodes = &mut Vec::new();
            prop_assert_eq!(Record::decode(kind, &again, nodes), Ok(Some(record)));
        }
    }
}
