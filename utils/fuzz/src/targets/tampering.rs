//! Somebody between two ends, who changes what passes as the input says.

/// Changes a stream, five bytes of the plan at a time: what to do, where, and how much.
pub(super) fn tamper(mut stream: Vec<u8>, plan: &[u8]) -> Vec<u8> {
    for [what, at @ .., low, high] in plan.as_chunks::<5>().0.iter().take(4) {
        let Some(at) = usize::from(u16::from_le_bytes(*at)).checked_rem(stream.len()) else { break };
        let end = stream.len().min(at + usize::from(u16::from_le_bytes([*low, *high])));
        match what % 5 {
            0 => stream[at] ^= low,
            1 => drop(stream.drain(at..end)),
            2 => drop(stream.splice(end..end, stream[at..end].to_vec())),
            3 => stream[at..].rotate_left(end - at),
            _ => drop(stream.splice(at..at, plan.iter().copied())),
        }
    }
    stream
}

/// How many of the chunks, from the first on, stand at the front of the stream as they were sent.
pub(super) fn untouched(chunks: &[Vec<u8>], mut stream: &[u8]) -> usize {
    chunks.iter().take_while(|chunk| stream.split_off(..chunk.len()) == Some(chunk)).count()
}

/// The first line of the input is the plan, and the others are what is said.
pub(super) fn plan_and_texts(data: &[u8]) -> (&[u8], Vec<&[u8]>) {
    let mut lines = data.split(|byte| *byte == b'\n');
    (lines.next().unwrap_or_default(), lines.filter(|line| !line.is_empty()).take(32).collect())
}
