//! Frames of a link with a secret, changed on their way: a node believes exactly those before the first change.

use disque::bus::{
    ClusterSecrets, FrameReader, FrameWriter, Header, MAX_FRAME_LEN, Message, Session, decode,
};
use disque::types::{NodeId, UnixMillis};

use super::tampering::{plan_and_texts, tamper, untouched};

const NOW: UnixMillis = UnixMillis(1_795_314_519_500);

pub(super) fn run(data: &[u8]) {
    let (plan, queues) = plan_and_texts(data);
    let sender = NodeId::from_bytes([7; 20]);
    let header = Header { sender, ip: None, port: 7711, bus_port: None, leaving: false, features: None };
    let mut said = vec![Message::Ping { gossip: Vec::new() }];
    said.extend(queues.iter().map(|queue| Message::NeedJobs { queue: (*queue).into(), count: 1 }));

    let secrets = |both: [&[u8]; 2]| ClusterSecrets::new(both).expect("there are two");
    let (mut there, mut back) = (FrameWriter::new(), FrameWriter::new());
    let mut opener = Session::opening(secrets([b"new", b"old"]), true, [1; 23], &mut there);
    let mut hearer = Session::accepting(secrets([b"old", b"new"]), true, [2; 23]);
    there.push_message(&header, &said[0], NOW);
    hearer.admit(&mut take(&mut there), &mut back).expect("it is a greeting");
    opener.admit(&mut take(&mut back), &mut there).expect("it is an answer");
    let mut frames = vec![take(&mut there)];
    for message in &said[1..] {
        there.push_message(&header, message, NOW);
        frames.push(take(&mut there));
    }

    let stream = tamper(frames.concat(), plan);
    let (mut reader, mut believed) = (FrameReader::new(MAX_FRAME_LEN), 0);
    reader.feed(&stream);
    while let Ok(Some(frame)) = reader.next_frame_mut()
        && hearer.admit(frame, &mut back).is_ok()
    {
        let (from, mut messages) = decode(frame, NOW).expect("what opens is a frame");
        assert_eq!((from, messages.next().and_then(Result::ok).as_ref()), (header, Some(&said[believed])));
        believed += 1;
    }
    assert_eq!(believed, untouched(&frames, &stream));
}

fn take(writer: &mut FrameWriter) -> Vec<u8> {
    let bytes = writer.bytes().to_vec();
    writer.consume(bytes.len());
    bytes
}
