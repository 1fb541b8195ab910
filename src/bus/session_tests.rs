//! Attacks on protected links, and the ways in which nodes that seal meet nodes that do not.

use proptest::prelude::*;

use super::internal::*;
use super::*;
use crate::types::{NodeId, UnixMillis};

const NOW: UnixMillis = UnixMillis(1_795_314_519_500);
/// How many frames each attacker sends.
const ATTACKS: u32 = 100_000;

/// One end of a link.
struct End {
    session: Option<Session>,
    output: FrameWriter,
}

/// What a node takes for true: queue names of NEEDJOBS and PINGs.
type Heard = Vec<Result<String, Distrust>>;

fn secrets(secrets: &[&str]) -> Option<std::sync::Arc<ClusterSecrets>> {
    ClusterSecrets::new(secrets.iter().map(|secret| secret.as_bytes()))
}

impl End {
    fn opening(known: &[&str], required: bool, nonce: u8) -> End {
        let mut output = FrameWriter::new();
        let session = secrets(known).map(|known| Session::opening(known, required, [nonce; 23], &mut output));
        End { session, output }
    }

    fn accepting(known: &[&str], required: bool, nonce: u8) -> End {
        let session = secrets(known).map(|known| Session::accepting(known, required, [nonce; 23]));
        End { session, output: FrameWriter::new() }
    }

    fn say(&mut self, queue: &str) {
        let message = match queue {
            "ping" => Message::Ping { gossip: Vec::new() },
            queue => Message::NeedJobs { queue: queue.as_bytes().into(), count: 1 },
        };
        assert!(self.output.push_message(&header(), &message, NOW));
    }

    /// Takes what it had to say off its hands.
    fn take(&mut self) -> Vec<u8> {
        let bytes = self.output.bytes().to_vec();
        self.output.consume(bytes.len());
        bytes
    }

    fn hear(&mut self, bytes: &[u8]) -> Heard {
        let mut reader = FrameReader::new(MAX_FRAME_LEN);
        reader.feed(bytes);
        let mut heard = Vec::new();
        while let Some(frame) = reader.next_frame_mut().unwrap() {
            match self.session.as_mut().map_or(Ok(Admitted::Frame), |s| s.admit(frame, &mut self.output)) {
                Ok(Admitted::Agreement) => {}
                Ok(Admitted::Frame) => {
                    let (_, messages) = decode(frame, NOW).unwrap();
                    heard.extend(messages.map(|message| Ok(name(&message.unwrap()))));
                }
                Err(BusError::Distrusted(why)) => heard.push(Err(why)),
                Err(error) => panic!("{error}"),
            }
        }
        heard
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

fn said(names: &[&str]) -> Heard {
    names.iter().map(|name| Ok((*name).to_owned())).collect()
}

/// A link on which both sides have agreed, and what the opener sent meanwhile.
fn agreed() -> (End, End, Vec<u8>) {
    let (mut a, mut b) = (End::opening(&["s"], true, 1), End::accepting(&["s"], true, 2));
    a.say("ping");
    a.say("mail");
    let greeting = a.take();
    assert_eq!(b.hear(&greeting), [], "anybody can say the first frame, so nobody believes it");
    assert_eq!(a.hear(&b.take()), []);
    let sealed = a.take();
    assert_eq!(b.hear(&sealed), said(&["ping", "mail"]));
    (a, b, [greeting, sealed].concat())
}

#[test]
fn what_is_said_before_the_sides_agree_arrives_once_and_in_order() {
    let (mut a, mut b, _) = agreed();
    for round in 0..100 {
        let names = [format!("a{round}"), "ping".to_owned(), format!("b{round}")];
        let names = names.each_ref().map(String::as_str);
        names.iter().for_each(|name| a.say(name));
        assert_eq!(b.hear(&a.take()), said(&names));
        b.say("back");
        assert_eq!(a.hear(&b.take()), said(&["back"]));
    }
    assert!(a.session.unwrap().is_proved() && b.session.unwrap().is_proved());
}

#[test]
fn nobody_who_reads_along_finds_names_of_queues() {
    let (mut a, _, before) = agreed();
    a.say("secret-queue");
    let bytes = [before, a.take()].concat();
    for name in ["secret-queue", "mail"] {
        assert!(!bytes.windows(name.len()).any(|window| window == name.as_bytes()), "{name}");
    }
}

#[test]
fn no_altered_frame_is_believed() {
    let (mut a, mut b, _) = agreed();
    a.say("queue");
    let frame = a.take();
    for attack in 0..ATTACKS {
        let mut altered = frame.clone();
        // Each bit of the frame in turn but for signature and length, which only cut it; then two bits at a time.
        let bits = (frame.len() - 8) as u32 * 8;
        let flip = |bytes: &mut Vec<u8>, bit: u32| bytes[8 + (bit / 8) as usize] ^= 1 << (bit % 8);
        flip(&mut altered, attack % bits);
        if attack >= bits {
            flip(&mut altered, (attack % bits + 1 + attack / bits) % bits);
        }
        assert!(matches!(b.hear(&altered)[..], [Err(_)]), "{attack}");
    }
    assert_eq!(b.hear(&frame), said(&["queue"]), "the true one still is");
}

#[test]
fn no_forged_frame_is_believed() {
    let (mut a, mut b, _) = agreed();
    // The attacker knows everything but the secret, both nonces too.
    let mut forger = End::opening(&["guess"], true, 1);
    forger.say("ping");
    forger.take();
    let mut deceived = End::accepting(&["guess"], true, 2);
    let mut greeting = End::opening(&["guess"], true, 1);
    greeting.say("ping");
    deceived.hear(&greeting.take());
    forger.hear(&deceived.take());
    for attack in 0..ATTACKS {
        forger.say(&format!("forged{attack}"));
        assert!(matches!(b.hear(&forger.take())[..], [Err(_), ..]), "{attack}");
    }
    a.say("true");
    assert_eq!(b.hear(&a.take()), said(&["true"]));
}

#[test]
fn no_frame_is_believed_twice_or_in_another_place() {
    let (mut a, mut b, recorded) = agreed();
    let mut frames = vec![recorded];
    for at in 0..ATTACKS {
        a.say("q");
        let frame = a.take();
        assert_eq!(b.hear(&frame), said(&["q"]));
        let old = &frames[at as usize % frames.len()];
        assert!(b.hear(old).iter().all(Result::is_err), "{at}");
        if frames.len() < 1000 {
            frames.push(frame);
        }
    }
    // One that is left out is noticed with the next.
    a.say("lost");
    a.take();
    a.say("next");
    assert_eq!(b.hear(&a.take()), [Err(Distrust::Order)]);
}

#[test]
fn no_frame_is_believed_by_the_node_that_said_it() {
    let (mut a, mut b, _) = agreed();
    for attack in 0..ATTACKS {
        a.say("q");
        let frame = a.take();
        assert!(matches!(a.hear(&frame)[..], [Err(_)]), "{attack}");
        assert_eq!(b.hear(&frame), said(&["q"]));
    }
}

#[test]
fn a_recorded_link_is_worth_nothing_later() {
    let (_, _, recorded) = agreed();
    // The node may have been restarted since, and remembers nothing; its nonce is another one.
    for nonce in 3..=255 {
        let mut b = End::accepting(&["s"], true, nonce);
        assert!(b.hear(&recorded).iter().all(Result::is_err), "{nonce}");
        assert!(!b.session.unwrap().is_proved());
    }
}

#[test]
fn nodes_without_the_secret_are_heard_only_where_it_is_optional() {
    // Those of RC1 and of 0.1.0 are among them: they skip the nonce.
    let talk = |mut a: End, mut b: End| {
        a.say("ping");
        a.say("mail");
        let mut heard = b.hear(&a.take());
        // It answers if it believes what it read.
        if heard.iter().any(Result::is_ok) {
            b.say("answer");
        }
        let answers = a.hear(&b.take());
        heard.extend(b.hear(&a.take()));
        (heard, answers)
    };
    let (both, answer) = (said(&["ping", "mail"]), said(&["answer"]));
    let refused: Heard = vec![Err(Distrust::NoSeal)];
    let a = |known: &[&str], required| End::opening(known, required, 1);
    let b = |known: &[&str], required| End::accepting(known, required, 2);
    assert_eq!(talk(a(&[], false), b(&[], false)), (both.clone(), answer.clone()));
    assert_eq!(talk(a(&["s"], false), b(&[], false)), (both.clone(), answer.clone()));
    assert_eq!(talk(a(&[], false), b(&["s"], false)), (both.clone(), answer));
    assert_eq!(talk(a(&["s"], false), b(&["s"], true)), (both.clone(), Vec::new()));
    assert_eq!(talk(a(&["s"], true), b(&[], false)), (said(&["ping"]), refused.clone()));
    let (heard, answers) = talk(a(&[], false), b(&["s"], true));
    assert!(heard.iter().all(Result::is_err) && answers.is_empty(), "{heard:?}");
}

#[test]
fn a_secret_is_changed_one_node_after_the_other() {
    // Each step is one node's; any two nodes are at most one step apart.
    let steps: [&[&str]; 4] = [&["old"], &["old", "new"], &["new", "old"], &["new"]];
    for (at, one) in steps.iter().enumerate() {
        for (other_at, other) in steps.iter().enumerate() {
            let (mut a, mut b) = (End::opening(one, true, 1), End::accepting(other, true, 2));
            a.say("ping");
            b.hear(&a.take());
            a.hear(&b.take());
            let heard = b.hear(&a.take());
            let (there, back) = (other.contains(&one[0]), one.contains(&other[0]));
            let expected = if there { said(&["ping"]) } else { vec![Err(Distrust::Seal)] };
            assert_eq!(heard, expected, "{one:?} {other:?}");
            b.say("back");
            assert_eq!(a.hear(&b.take()).iter().all(Result::is_ok), back, "{one:?} {other:?}");
            assert!(there && back || at.abs_diff(other_at) > 1, "{one:?} {other:?}");
        }
    }
}

proptest! {
    #[test]
    fn any_bytes_in_a_frame_are_refused_or_read(
        bytes in prop::collection::vec(any::<u8>(), 136..300), sign in 0..5u8, stage in 0..4u8,
    ) {
        let mut frame = [b"DbuZ".as_slice(), &(bytes.len() as u32 + 8).to_be_bytes(), &bytes].concat();
        frame[110] = sign;
        let mut end = match stage {
            0 => End::opening(&["s"], true, 1),
            1 => End::accepting(&["s"], true, 1),
            2 => agreed().0,
            _ => agreed().1,
        };
        let taken = end.session.as_mut().unwrap().admit(&mut frame, &mut end.output);
        prop_assert!(taken != Ok(Admitted::Frame));
        end.output.bytes();
    }
}
