//! Tests of link encryption (`session.rs`): forged, altered and replayed frames, and links between nodes with
//! and without a secret.

use proptest::prelude::*;

use super::*;
use crate::types::{NodeId, UnixMillis};

const NOW: UnixMillis = UnixMillis(1_795_314_519_500);
/// How many frames each attacker sends.
const ATTACKS: u32 = 100_000;

/// One end of a link.
struct Endpoint {
    session: Option<Session>,
    output: FrameWriter,
}

/// The messages that a node accepted, as "ping" or the queue name of a NEEDJOBS, and the errors.
type Received = Vec<Result<String, Distrust>>;

fn secrets(secrets: &[&str]) -> Option<std::sync::Arc<ClusterSecrets>> {
    ClusterSecrets::new(secrets.iter().map(|secret| secret.as_bytes()))
}

impl Endpoint {
    /// Creates the end that opens the link. `known` are its secrets, and `nonce` fills all bytes of its
    /// nonce.
    fn opening(known: &[&str], required: bool, nonce: u8) -> Endpoint {
        let mut output = FrameWriter::new();
        let session = secrets(known).map(|known| Session::opening(known, required, [nonce; 23], &mut output));
        Endpoint { session, output }
    }

    fn accepting(known: &[&str], required: bool, nonce: u8) -> Endpoint {
        let session = secrets(known).map(|known| Session::accepting(known, required, [nonce; 23]));
        Endpoint { session, output: FrameWriter::new() }
    }

    /// Queues a PING for `ping`, and otherwise a NEEDJOBS for the queue of this name.
    fn send(&mut self, queue: &str) {
        let message = match queue {
            "ping" => Message::Ping { gossip: Vec::new() },
            queue => Message::NeedJobs { queue: queue.as_bytes().into(), count: 1 },
        };
        assert!(self.output.push_message(&header(), &message, NOW));
    }

    /// Removes and returns the bytes that are ready to be sent.
    fn take(&mut self) -> Vec<u8> {
        let bytes = self.output.bytes().to_vec();
        self.output.consume(bytes.len());
        bytes
    }

    fn receive(&mut self, bytes: &[u8]) -> Received {
        let mut reader = FrameReader::new(MAX_FRAME_LEN);
        reader.feed(bytes);
        let mut received = Vec::new();
        while let Some(frame) = reader.next_frame_mut().unwrap() {
            match self.session.as_mut().map_or(Ok(Admitted::Frame), |s| s.admit(frame, &mut self.output)) {
                Ok(Admitted::Agreement) => {}
                Ok(Admitted::Frame) => {
                    let (_, messages) = decode(frame, NOW).unwrap();
                    received.extend(messages.map(|message| Ok(name(&message.unwrap()))));
                }
                Err(BusError::Distrusted(why)) => received.push(Err(why)),
                Err(error) => panic!("{error}"),
            }
        }
        received
    }
}

fn header() -> Header {
    let sender = NodeId::from_bytes([7; 20]);
    Header { sender, ip: None, port: 7711, bus_port: None, leaving: false, features: Some(Features::OURS) }
}

fn name(message: &Message<'_>) -> String {
    match message {
        Message::Ping { .. } => "ping".to_owned(),
        Message::NeedJobs { queue, .. } => String::from_utf8(queue.to_vec()).unwrap(),
        other => panic!("{other:?}"),
    }
}

fn accepted(names: &[&str]) -> Received {
    names.iter().map(|name| Ok((*name).to_owned())).collect()
}

/// Returns both ends of a link after the handshake, and all bytes that the initiator has sent.
fn after_handshake() -> (Endpoint, Endpoint, Vec<u8>) {
    let (mut a, mut b) = (Endpoint::opening(&["s"], true, 1), Endpoint::accepting(&["s"], true, 2));
    a.send("ping");
    a.send("mail");
    let greeting = a.take();
    assert_eq!(b.receive(&greeting), [], "anybody can say the first frame, so nobody believes it");
    assert_eq!(a.receive(&b.take()), []);
    let encrypted = a.take();
    assert_eq!(b.receive(&encrypted), accepted(&["ping", "mail"]));
    (a, b, [greeting, encrypted].concat())
}

#[test]
fn messages_sent_during_the_handshake_arrive_once_and_in_order() {
    let (mut a, mut b, _) = after_handshake();
    for round in 0..100 {
        let names = [format!("a{round}"), "ping".to_owned(), format!("b{round}")];
        let names = names.each_ref().map(String::as_str);
        names.iter().for_each(|name| a.send(name));
        assert_eq!(b.receive(&a.take()), accepted(&names));
        b.send("back");
        assert_eq!(a.receive(&b.take()), accepted(&["back"]));
    }
    assert!(a.session.unwrap().is_proved() && b.session.unwrap().is_proved());
}

#[test]
fn an_eavesdropper_sees_no_queue_names() {
    let (mut a, _, before) = after_handshake();
    a.send("secret-queue");
    let bytes = [before, a.take()].concat();
    for name in ["secret-queue", "mail"] {
        assert!(!bytes.windows(name.len()).any(|window| window == name.as_bytes()), "{name}");
    }
}

#[test]
fn altered_frames_are_rejected() {
    let (mut a, mut b, _) = after_handshake();
    a.send("queue");
    let frame = a.take();
    for attack in 0..testkit::budget::tries(ATTACKS) {
        let mut altered = frame.clone();
        // Flips each bit in turn, and then pairs of bits. The signature and the length are skipped, because
        // they only delimit the frame.
        let bits = (frame.len() - 8) as u32 * 8;
        let flip = |bytes: &mut Vec<u8>, bit: u32| bytes[8 + (bit / 8) as usize] ^= 1 << (bit % 8);
        flip(&mut altered, attack % bits);
        if attack >= bits {
            flip(&mut altered, (attack % bits + 1 + attack / bits) % bits);
        }
        assert!(matches!(b.receive(&altered)[..], [Err(_)]), "{attack}");
    }
    assert_eq!(b.receive(&frame), accepted(&["queue"]), "the true one still is");
}

#[test]
fn forged_frames_are_rejected() {
    let (mut a, mut b, _) = after_handshake();
    // The attacker knows everything but the secret, both nonces too.
    let mut forger = Endpoint::opening(&["guess"], true, 1);
    forger.send("ping");
    forger.take();
    let mut deceived = Endpoint::accepting(&["guess"], true, 2);
    let mut greeting = Endpoint::opening(&["guess"], true, 1);
    greeting.send("ping");
    deceived.receive(&greeting.take());
    forger.receive(&deceived.take());
    for attack in 0..testkit::budget::tries(ATTACKS) {
        forger.send(&format!("forged{attack}"));
        assert!(matches!(b.receive(&forger.take())[..], [Err(_), ..]), "{attack}");
    }
    a.send("true");
    assert_eq!(b.receive(&a.take()), accepted(&["true"]));
}

#[test]
fn replayed_and_reordered_frames_are_rejected() {
    let (mut a, mut b, recorded) = after_handshake();
    let mut frames = vec![recorded];
    for at in 0..testkit::budget::tries(ATTACKS) {
        a.send("q");
        let frame = a.take();
        assert_eq!(b.receive(&frame), accepted(&["q"]));
        let old = &frames[at as usize % frames.len()];
        assert!(b.receive(old).iter().all(Result::is_err), "{at}");
        if frames.len() < 1000 {
            frames.push(frame);
        }
    }
    // A dropped frame is detected when the next one arrives.
    a.send("lost");
    a.take();
    a.send("next");
    assert_eq!(b.receive(&a.take()), [Err(Distrust::Order)]);
}

#[test]
fn reflected_frames_are_rejected() {
    let (mut a, mut b, _) = after_handshake();
    for attack in 0..testkit::budget::tries(ATTACKS) {
        a.send("q");
        let frame = a.take();
        assert!(matches!(a.receive(&frame)[..], [Err(_)]), "{attack}");
        assert_eq!(b.receive(&frame), accepted(&["q"]));
    }
}

#[test]
fn a_recorded_link_cannot_be_replayed() {
    let (_, _, recorded) = after_handshake();
    // The node may have restarted since and lost all state. Its new nonce alone defeats the replay.
    for nonce in 3..=255 {
        let mut b = Endpoint::accepting(&["s"], true, nonce);
        assert!(b.receive(&recorded).iter().all(Result::is_err), "{nonce}");
        assert!(!b.session.unwrap().is_proved());
    }
}

#[test]
fn nodes_without_the_secret_are_accepted_only_where_it_is_optional() {
    // Nodes of RC1 and of 0.1.0 behave like nodes without a secret: they ignore the nonce.
    let talk = |mut a: Endpoint, mut b: Endpoint| {
        a.send("ping");
        a.send("mail");
        let mut received = b.receive(&a.take());
        // `b` answers only if it has accepted a message.
        if received.iter().any(Result::is_ok) {
            b.send("answer");
        }
        let answers = a.receive(&b.take());
        received.extend(b.receive(&a.take()));
        (received, answers)
    };
    let (both, answer) = (accepted(&["ping", "mail"]), accepted(&["answer"]));
    let refused: Received = vec![Err(Distrust::NoSeal)];
    let a = |known: &[&str], required| Endpoint::opening(known, required, 1);
    let b = |known: &[&str], required| Endpoint::accepting(known, required, 2);
    assert_eq!(talk(a(&[], false), b(&[], false)), (both.clone(), answer.clone()));
    assert_eq!(talk(a(&["s"], false), b(&[], false)), (both.clone(), answer.clone()));
    assert_eq!(talk(a(&[], false), b(&["s"], false)), (both.clone(), answer));
    assert_eq!(talk(a(&["s"], false), b(&["s"], true)), (both.clone(), Vec::new()));
    assert_eq!(talk(a(&["s"], true), b(&[], false)), (accepted(&["ping"]), refused.clone()));
    let (received, answers) = talk(a(&[], false), b(&["s"], true));
    assert!(received.iter().all(Result::is_err) && answers.is_empty(), "{received:?}");
}

#[test]
fn a_secret_can_be_rotated_one_node_at_a_time() {
    // Each node goes through these steps. During a rotation, any two nodes are at most one step apart.
    let steps: [&[&str]; 4] = [&["old"], &["old", "new"], &["new", "old"], &["new"]];
    for (at, one) in steps.iter().enumerate() {
        for (other_at, other) in steps.iter().enumerate() {
            let (mut a, mut b) = (Endpoint::opening(one, true, 1), Endpoint::accepting(other, true, 2));
            a.send("ping");
            b.receive(&a.take());
            a.receive(&b.take());
            let received = b.receive(&a.take());
            // A direction works if the receiver knows the sender's first secret.
            let (there, back) = (other.contains(&one[0]), one.contains(&other[0]));
            let expected = if there { accepted(&["ping"]) } else { vec![Err(Distrust::Seal)] };
            assert_eq!(received, expected, "{one:?} {other:?}");
            b.send("back");
            assert_eq!(a.receive(&b.take()).iter().all(Result::is_ok), back, "{one:?} {other:?}");
            assert!(there && back || at.abs_diff(other_at) > 1, "{one:?} {other:?}");
        }
    }
}

proptest! {
    #[test]
    fn random_bytes_are_never_admitted_as_a_frame(
        bytes in prop::collection::vec(any::<u8>(), 136..300), mode in 0..5u8, stage in 0..4u8,
    ) {
        let mut frame = [b"DbuZ".as_slice(), &(bytes.len() as u32 + 8).to_be_bytes(), &bytes].concat();
        // Sets the encryption mode in the header.
        frame[110] = mode;
        let mut end = match stage {
            0 => Endpoint::opening(&["s"], true, 1),
            1 => Endpoint::accepting(&["s"], true, 1),
            2 => after_handshake().0,
            _ => after_handshake().1,
        };
        let taken = end.session.as_mut().unwrap().admit(&mut frame, &mut end.output);
        prop_assert!(taken != Ok(Admitted::Frame));
        // The writer must not panic afterwards.
        end.output.bytes();
    }
}
