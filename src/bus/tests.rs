//! Unit tests of individual rules of the bus codec. The integration tests check recorded frames, and the properties
//! that hold for all messages.
//!
//! The tests patch frames at fixed offsets. `header.rs` has those of the header (0 to 143). In a notice, the
//! job ID is followed by one number, at offset 184. A gossip entry has 104 bytes, with the address at 48 and
//! the bus port at 98.

use std::borrow::Cow;
use std::net::IpAddr;

use super::*;
use crate::types::{
    BodyArg, Ctime, Extras, ImageError, JobId, JobIdError, JobImage, Millis, NodeId, Span32, UnixMillis,
};

const NOW: UnixMillis = UnixMillis(1_795_315_000_000);
/// The offset of the payload in a frame.
const BODY: usize = 144;

fn header() -> Header {
    Header {
        sender: NodeId::from_bytes([0xab; 20]),
        ip: None,
        port: 7711,
        bus_port: None,
        leaving: false,
        features: None,
    }
}

fn job_id() -> JobId {
    JobId::new([1; 4], [2; 18], Millis(60_000), true)
}

fn image() -> JobImage<'static> {
    JobImage {
        id: job_id(),
        state: 1,
        flags: 0,
        replicate: 1,
        expires_at: NOW,
        ctime: Ctime::at(NOW),
        delay: Span32::ZERO,
        retry: Span32::ZERO,
        nacks: 0,
        additional_deliveries: 0,
        queue: Cow::Borrowed(b"q"),
        body: BodyArg::Borrowed(b"b"),
        nodes: Cow::Owned(Vec::new()),
        extras: Extras::NONE,
    }
}

fn gossip(ip: &str) -> Gossip {
    let ip = Some(ip.parse().expect("an address"));
    Gossip {
        node: NodeId::from_bytes([0xcd; 20]),
        ping_sent: 1,
        pong_received: 2,
        ip,
        port: 7712,
        bus_port: None,
        flags: NodeFlags::FAIL,
    }
}

fn notice(notice: Notice) -> Message<'static> {
    Message::Notice { job: job_id(), notice }
}

/// Encodes messages for a peer that has announced `features`.
fn written(features: Option<Features>, header: &Header, messages: &[Message<'_>]) -> Vec<u8> {
    let mut writer = FrameWriter::new();
    writer.set_features(features);
    messages.iter().for_each(|message| assert!(writer.push_message(header, message, NOW)));
    writer.bytes().to_vec()
}

/// Encodes a message for an RC1 peer.
fn frame(message: &Message<'_>) -> Vec<u8> {
    written(None, &header(), std::slice::from_ref(message))
}

/// Decodes a frame that must hold exactly one message.
fn message(frame: &[u8]) -> Message<'_> {
    let mut messages = decode(frame, NOW).unwrap_or_else(|error| panic!("{error}")).1;
    let message = messages.next().expect("a message").unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(messages.next(), None);
    message
}

fn refusal(frame: &[u8]) -> BusError {
    decode(frame, NOW).map(|_| ()).expect_err("a bad frame")
}

fn put(frame: &mut [u8], at: usize, number: u32) {
    frame[at..at + 4].copy_from_slice(&number.to_be_bytes());
}

#[test]
fn needjobs_count_is_clamped_to_between_one_and_a_hundred() {
    for (sent, clamped) in [(0, 1), (1, 1), (100, 100), (101, 100), (u32::MAX, 100)] {
        let mut bytes = frame(&Message::NeedJobs { queue: Cow::Borrowed(b"q"), count: sent });
        assert_eq!(bytes[BODY..BODY + 4], u32::to_be_bytes(clamped), "{sent}");
        put(&mut bytes, BODY, sent);
        assert_eq!(message(&bytes), Message::NeedJobs { queue: Cow::Borrowed(b"q"), count: clamped });
    }
}

#[test]
fn yourjobs_brings_as_many_jobs_as_it_announces() {
    let good = frame(&Message::YourJobs { jobs: vec![image(), image()] });
    for (announced, error) in [
        (0, BusError::JobCount(0)),
        (3, BusError::Image(ImageError::Lengths)),
        (100, BusError::Image(ImageError::Lengths)),
        (101, BusError::JobCount(101)),
        (u32::MAX, BusError::JobCount(u32::MAX)),
    ] {
        let mut bytes = good.clone();
        put(&mut bytes, BODY, announced);
        assert_eq!(refusal(&bytes), error, "{announced}");
    }
    let hundred = frame(&Message::YourJobs { jobs: vec![image(); 100] });
    assert_eq!(message(&hundred), Message::YourJobs { jobs: vec![image(); 100] });
}

#[test]
fn a_wrong_inner_length_is_refused() {
    let repljob = frame(&Message::ReplJob { job: image(), no_reply: false });
    let needjobs = frame(&Message::NeedJobs { queue: Cow::Borrowed(b"queue"), count: 1 });
    for (good, message_type) in [(repljob, 4), (needjobs, 12)] {
        // The inner length covers what follows the header and two 4-byte fields, which end at 152.
        let right = good.len() as u32 - 152;
        // The last value would pass a check that overflows in 32 bits.
        for wrong in [0, right - 1, right + 1, u32::MAX, right.wrapping_sub(8)] {
            let mut bytes = good.clone();
            put(&mut bytes, BODY + 4, wrong);
            assert_eq!(refusal(&bytes), BusError::Length { message_type, len: bytes.len() });
        }
        let mut short = good[..151].to_vec();
        put(&mut short, 4, 151);
        assert_eq!(refusal(&short), BusError::Length { message_type, len: 151 });
    }
}

#[test]
fn a_delay_that_would_overflow_in_rc1_is_clamped() {
    for (ms, secs) in [(0, 0), (1, 1), (4_294_967_000, 4_294_967), (4_294_968_000, 4_294_967)] {
        let bytes = frame(&notice(Notice::Enqueue { delay: Span32::new(Millis(ms)) }));
        assert_eq!(bytes[184..188], u32::to_be_bytes(secs), "{ms}");
    }
}

#[test]
fn unused_fields_and_flags_are_ignored() {
    let mut bytes = frame(&notice(Notice::GotAck { known: false }));
    put(&mut bytes, 184, 0x0100_0000);
    assert_eq!(message(&bytes), notice(Notice::GotAck { known: true }), "anything but 0 is yes");
    let mut bytes = frame(&notice(Notice::Queued { counts: Counts::NACK, totals: None }));
    // Sets all message flags except the two that QUEUED reads.
    bytes[141] |= 0xf9;
    put(&mut bytes, 184, 77);
    assert_eq!(message(&bytes), notice(Notice::Queued { counts: Counts::NACK, totals: None }));
    let mut bytes = frame(&Message::Pause { queue: Cow::Borrowed(b""), input: false, output: false });
    put(&mut bytes, BODY, 0xffff_fffe);
    assert_eq!(message(&bytes), Message::Pause { queue: Cow::Borrowed(b""), input: false, output: true });
}

#[test]
fn job_ids_that_no_node_makes_are_refused() {
    let good = frame(&notice(Notice::DelJob));
    for (at, error) in [(BODY, JobIdError::BadShape), (BODY + 2, JobIdError::Unknowable)] {
        let mut bytes = good.clone();
        bytes[at] = b'X';
        assert_eq!(refusal(&bytes), BusError::JobId(error));
    }
}

#[test]
fn node_ids_that_are_not_hexadecimal_are_refused() {
    let good = frame(&Message::Fail { node: NodeId::from_bytes([1; 20]) });
    for at in [16, 55, BODY, BODY + 39] {
        let mut bytes = good.clone();
        bytes[at] = b'A';
        assert_eq!(refusal(&bytes), BusError::NodeId, "at {at}");
    }
}

#[test]
fn gossip_with_an_invalid_node_id_is_skipped() {
    let entries = [gossip("10.0.0.1"), gossip("10.0.0.2"), gossip("10.0.0.3")];
    let mut bytes = frame(&Message::Ping { gossip: entries.to_vec() });
    bytes[BODY + 104] = b'G';
    assert_eq!(message(&bytes), Message::Ping { gossip: vec![entries[0], entries[2]] });
}

#[test]
fn an_address_is_read_up_to_its_zero_byte_or_not_at_all() {
    let longest = "ffff:ffff:ffff:ffff:ffff:ffff:255.255.255.255";
    for (field, ip) in [
        ("10.0.0.1\0".to_owned(), Some("10.0.0.1")),
        ("::1\0junk".to_owned(), Some("::1")),
        (format!("{longest}\0"), Some(longest)),
        (format!("{longest}5"), None),
        ("\0".to_owned(), None),
        ("localhost\0".to_owned(), None),
        ("10.0.0.1 \0".to_owned(), None),
    ] {
        let mut bytes = frame(&Message::Pong { gossip: vec![gossip("0.0.0.0")] });
        bytes[BODY + 48..BODY + 94].fill(0);
        bytes[BODY + 48..][..field.len()].copy_from_slice(field.as_bytes());
        let ip: Option<IpAddr> = ip.map(|ip| ip.parse().expect("an address"));
        let expected = Gossip { ip, ..gossip("0.0.0.0") };
        assert_eq!(message(&bytes), Message::Pong { gossip: vec![expected] }, "{field:?}");
    }
}

#[test]
fn a_node_announces_itself_in_bytes_that_rc1_does_not_read() {
    let features = Some(Features::from_bits(0x8000_0001));
    let ip: Option<IpAddr> = Some("2001:db8::7".parse().expect("an address"));
    let announced = Header { features, ip, bus_port: Some(0x1234), ..header() };
    let message = Message::Ping { gossip: Vec::new() };
    let bytes = written(None, &announced, std::slice::from_ref(&message));
    let mut silent = frame(&message);
    let (text, zeros) = bytes[56..102].split_at(11);
    assert!(text == b"2001:db8::7" && zeros == [0; 35], "{zeros:?}");
    assert_eq!(bytes[102..110], *b"DqF1\x80\0\0\x01");
    assert_eq!(bytes[142..144], [0x12, 0x34]);
    assert!(bytes[..56] == silent[..56] && bytes[110..142] == silent[110..142]);
    assert_eq!(decode(&bytes, NOW).expect("a frame").0, announced);
    // With another marker, or without one, the announcement is ignored.
    silent[56..64].copy_from_slice(b"10.0.0.1");
    silent[106..110].fill(0xff);
    silent[142..144].fill(0xff);
    assert_eq!(decode(&silent, NOW).expect("a frame").0, header());
    silent[102..106].copy_from_slice(b"DqF2");
    assert_eq!(decode(&silent, NOW).expect("a frame").0, header());
    assert!(Features::from_bits(3).contains(Features::from_bits(2)));
    assert!(!Features::NONE.contains(Features::from_bits(2)));
}

#[test]
fn only_heartbeats_and_batches_announce_features() {
    let announced = Header { features: Some(Features::OURS), bus_port: Some(1), ..header() };
    for (sent, announces) in [
        (Message::Ping { gossip: Vec::new() }, true),
        (Message::Pong { gossip: Vec::new() }, true),
        (Message::Meet { gossip: Vec::new() }, true),
        (Message::Fail { node: announced.sender }, false),
        (notice(Notice::GotJob), false),
    ] {
        for peer in [None, Some(Features::OURS)] {
            let mut bytes = written(peer, &announced, std::slice::from_ref(&sent));
            let announces = announces || peer == Some(Features::OURS);
            let expected = if announces { announced } else { header() };
            assert_eq!(decode(&bytes, NOW).expect("a frame").0, expected, "{sent:?}");
            if !announces {
                // An announcement in such a frame is also ignored by the decoder.
                bytes[102..106].copy_from_slice(b"DqF1");
                assert_eq!(decode(&bytes, NOW).expect("a frame").0, expected, "{sent:?}");
            }
        }
    }
}

#[test]
fn a_gossiped_bus_port_is_exchanged_only_between_nodes_with_features() {
    let entry = Gossip { bus_port: Some(0x1234), ..gossip("10.0.0.1") };
    let announced = Message::Pong { gossip: vec![entry] };
    let unannounced = Message::Pong { gossip: vec![gossip("10.0.0.1")] };
    let announcing = Header { features: Some(Features::NONE), ..header() };
    let to_rc1 = written(None, &announcing, std::slice::from_ref(&announced));
    assert_eq!(to_rc1[BODY + 98..], [0; 6]);
    assert_eq!(message(&to_rc1), unannounced);
    let to_ours = written(Some(Features::NONE), &announcing, std::slice::from_ref(&announced));
    assert_eq!(to_ours[BODY + 98..], [0x12, 0x34, 0, 0, 0, 0]);
    assert_eq!(message(&to_ours), announced);
    assert_eq!(message(&written(Some(Features::NONE), &header(), &[announced])), unannounced);
}

#[test]
fn checks_run_in_the_order_version_checksum_type_sender() {
    let mut bytes = frame(&Message::Ping { gossip: Vec::new() });
    // Breaks the sender, the type, the checksum and the version in turn. Each fault hides the earlier ones.
    bytes[16] = b'X';
    assert_eq!(refusal(&bytes), BusError::NodeId);
    bytes[13] = 17;
    assert_eq!(refusal(&bytes), BusError::UnknownType(17));
    bytes[140] = 0xc5;
    assert!(matches!(refusal(&bytes), BusError::Checksum { said: 0, .. }));
    bytes[9] = 2;
    assert_eq!(refusal(&bytes), BusError::Version(2));
}

#[test]
fn only_errors_of_framing_close_the_link() {
    for error in [
        BusError::Signature,
        BusError::FrameTooShort { len: 8 },
        BusError::FrameTooLong { len: 1001, limit: 1000 },
        BusError::Checksum { said: 1, computed: 2 },
    ] {
        assert!(error.closes_link(), "{error}");
    }
    for error in [
        BusError::Version(2),
        BusError::UnknownType(17),
        BusError::InBatch { kind: 4, at: 144, fault: BatchFault::Cut },
        BusError::Length { message_type: 3, len: 144 },
        BusError::NodeId,
        BusError::JobId(JobIdError::BadShape),
        BusError::JobCount(0),
        BusError::Image(ImageError::Lengths),
    ] {
        assert!(!error.closes_link(), "{error}");
    }
}

#[test]
#[should_panic(expected = "0 jobs in one message")]
fn yourjobs_without_jobs_is_never_sent() {
    frame(&Message::YourJobs { jobs: Vec::new() });
}

#[test]
fn a_length_prefixed_message_is_framed_as_documented() {
    let mut entry = Vec::new();
    batch::put_with_length(300, &mut entry, |out| out.extend_from_slice(b"abc"));
    assert_eq!(entry, *b"\x1f\xac\x02\x03\0\0\0abc");
}
