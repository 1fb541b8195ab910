//! Changes bytes at random, with words that the target knows; the same seed makes the same change.

/// A stream of random numbers that is the same everywhere (SplitMix64).
#[derive(Clone, Debug)]
pub struct Rng(u64);

impl Rng {
    /// The stream of this seed.
    pub fn new(seed: u64) -> Rng {
        Rng(seed)
    }

    /// The next number.
    pub fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `bound`; 0 if there is none.
    pub fn below(&mut self, bound: usize) -> usize {
        (self.draw() % bound.max(1) as u64) as usize
    }

    /// A range inside `0..len`, more often short than long.
    fn range(&mut self, len: usize) -> std::ops::Range<usize> {
        let start = self.below(len + 1);
        let longest = if self.below(4) == 0 { len } else { 16 };
        start..len.min(start + self.below(longest + 1))
    }
}

/// Numbers at which something changes somewhere.
const NUMBERS: [&str; 16] = [
    "0",
    "-1",
    "1",
    "2",
    "7",
    "63",
    "64",
    "255",
    "2047",
    "2048",
    "65535",
    "65536",
    "2147483647",
    "4294967296",
    "9223372036854775807",
    "18446744073709551615",
];

/// Changes `data` in one to four places; it does not grow beyond `max_len`.
pub fn mutate(data: &mut Vec<u8>, max_len: usize, words: &[Vec<u8>], rng: &mut Rng) {
    for _ in 0..1 + rng.below(4) {
        mutate_once(data, words, rng);
    }
    data.truncate(max_len);
}

fn mutate_once(data: &mut Vec<u8>, words: &[Vec<u8>], rng: &mut Rng) {
    match rng.below(9) {
        0 | 1 if !words.is_empty() => {
            let range = if rng.below(2) == 0 { rng.range(data.len()) } else { at(data.len(), rng) };
            let word = &words[rng.below(words.len())];
            data.splice(range, word.iter().copied());
        }
        0 | 2 => replace_number(data, rng),
        3 => {
            let range = rng.range(data.len());
            data.drain(range);
        }
        4 => {
            let piece = data[rng.range(data.len())].to_vec();
            data.splice(at(data.len(), rng), piece);
        }
        5 => {
            let piece = data[rng.range(data.len())].to_vec();
            let range = rng.range(data.len());
            data.splice(range, piece);
        }
        6 => {
            let at = rng.below(data.len());
            if let Some(byte) = data.get_mut(at) {
                *byte ^= 1 << rng.below(8);
            }
        }
        7 => {
            let range = rng.range(data.len());
            data[range].iter_mut().for_each(|byte| *byte = rng.draw() as u8);
        }
        _ => {
            let bytes: Vec<u8> = (0..1 + rng.below(4)).map(|_| rng.draw() as u8).collect();
            data.splice(at(data.len(), rng), bytes);
        }
    }
}

fn at(len: usize, rng: &mut Rng) -> std::ops::Range<usize> {
    let at = rng.below(len + 1);
    at..at
}

/// Puts another number in the place of one, if there is one behind a place drawn at random.
fn replace_number(data: &mut Vec<u8>, rng: &mut Rng) {
    let from = rng.below(data.len());
    let Some(start) = data[from..].iter().position(u8::is_ascii_digit).map(|start| from + start) else {
        return;
    };
    let len = data[start..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let number = if rng.below(2) == 0 {
        NUMBERS[rng.below(NUMBERS.len())].to_owned()
    } else {
        (rng.draw() >> rng.below(64)).to_string()
    };
    data.splice(start..start + len, number.into_bytes());
}
