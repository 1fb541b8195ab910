//! Links on which only the nodes of one cluster can speak: docs/internals/protocol/bus.md, "Protected links".
//!
//! Whoever opens a link sends a nonce with its first frame, the other answers with one of its own. From both, and the
//! secret of the cluster, come two keys that hold for this link only, one for each direction. Every frame after that is
//! sealed with AES-256-GCM, its place in the order of frames being the initialization vector. So a frame that was
//! forged, altered, left out, said again, said on another link, before a restart or in the other direction does not open, and
//! nobody has to remember anything about links that are gone.
//!
//! | offset | size | field                                                                   |
//! |--------|------|-------------------------------------------------------------------------|
//! | 110    | 1    | 1: the nonce of who opened the link; 2: that of the other; 3: sealed    |
//! | 111    | 7    | the place in the order of frames, from 0; with 1 and 2 the nonce begins |
//! | 118    | 16   | the tag                                                                 |
//!
//! A node that does not know this reads the first frame as any other and answers it, by which the one that opened the link
//! learns that there will be no seal.

use std::fmt;
use std::sync::Arc;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce as Vector, Tag, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};

use super::error::BusError;
use super::header::HEADER_LEN;
use super::writer::FrameWriter;

/// Random bytes that are drawn for each link.
pub type LinkNonce = [u8; NONCE_LEN];

const NONCE_LEN: usize = 23;
const SIGN_AT: usize = 110;
const SEQUENCE_AT: usize = 111;
const SEQUENCE_LEN: usize = 7;
const TAG_AT: usize = 118;
const TAG_LEN: usize = 16;

/// What stands at [`SIGN_AT`].
const PLAIN: u8 = 0;
const GREETING: u8 = 1;
const ANSWER: u8 = 2;
const SEALED: u8 = 3;

const FROM_OPENER: &[u8] = b"disque bus 1, from the node that opened the link";
const TO_OPENER: &[u8] = b"disque bus 1, to the node that opened the link";

const _: () = assert!(SEQUENCE_AT + SEQUENCE_LEN == TAG_AT && SEQUENCE_AT + NONCE_LEN == TAG_AT + TAG_LEN);

/// What the nodes of a cluster know and nobody else. This node seals with the first secret and opens with each, so that a
/// cluster can change its secret one node after the other.
pub struct ClusterSecrets(Vec<Vec<u8>>);

impl ClusterSecrets {
    /// The secrets, the one to seal with first; `None` if there are none.
    pub fn new<'a>(secrets: impl IntoIterator<Item = &'a [u8]>) -> Option<Arc<ClusterSecrets>> {
        let secrets: Vec<_> = secrets.into_iter().map(<[u8]>::to_vec).collect();
        (!secrets.is_empty()).then(|| Arc::new(ClusterSecrets(secrets)))
    }
}

/// Not for logs.
impl fmt::Debug for ClusterSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterSecrets({})", self.0.len())
    }
}

/// Why a frame was not believed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Distrust {
    /// It has no seal, and must have one.
    NoSeal,
    /// It is not the next frame of this link.
    Order,
    /// It was sealed with another secret, for another link, or altered.
    Seal,
}

/// What became of a frame that a link brought.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admitted {
    /// It can be read now.
    Frame,
    /// It was about the seal only. There may be something to send now.
    Agreement,
}

/// How one link is protected, seen from the node that hears.
#[derive(Debug)]
pub struct Session {
    secrets: Arc<ClusterSecrets>,
    required: bool,
    nonce: LinkNonce,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// This node opened the link and waits for the nonce of the other.
    Opening,
    /// The other opened the link and is to say its nonce.
    Accepting,
    /// The other does not seal, and need not.
    Plain,
    Sealed(Opener),
}

impl Session {
    /// For a link that this node opens. Its first frame will bring `nonce`, and what follows it waits for an answer.
    pub fn opening(
        secrets: Arc<ClusterSecrets>,
        required: bool,
        nonce: LinkNonce,
        output: &mut FrameWriter,
    ) -> Session {
        output.greet_with(nonce);
        Session { secrets, required, nonce, stage: Stage::Opening }
    }

    /// For a link that another node has opened.
    pub fn accepting(secrets: Arc<ClusterSecrets>, required: bool, nonce: LinkNonce) -> Session {
        Session { secrets, required, nonce, stage: Stage::Accepting }
    }

    /// Whether both sides have proved that they know a secret.
    pub fn is_proved(&self) -> bool {
        matches!(&self.stage, Stage::Sealed(opener) if opener.sequence > 0)
    }

    /// Opens a frame, as [`FrameReader`](super::FrameReader) cut it, so that [`decode`](super::decode) can read it. After an
    /// error the link must be closed, since nothing that follows on it will open.
    pub fn admit(&mut self, frame: &mut [u8], output: &mut FrameWriter) -> Result<Admitted, BusError> {
        let sign = frame[SIGN_AT];
        match &mut self.stage {
            Stage::Sealed(opener) => opener.open(frame).map_err(BusError::Distrusted)?,
            Stage::Opening if sign == ANSWER => {
                let theirs = nonce_in(frame);
                output.seal_with(Sealer::new(&self.secrets, [&self.nonce, &theirs], FROM_OPENER));
                self.stage = Stage::Sealed(Opener::new(&self.secrets, [&self.nonce, &theirs], TO_OPENER));
                return Ok(Admitted::Agreement);
            }
            Stage::Accepting if sign == GREETING => {
                let theirs = nonce_in(frame);
                output
                    .answer_with(&self.nonce, Sealer::new(&self.secrets, [&theirs, &self.nonce], TO_OPENER));
                self.stage = Stage::Sealed(Opener::new(&self.secrets, [&theirs, &self.nonce], FROM_OPENER));
                return Ok(Admitted::Agreement);
            }
            _ if self.required || sign != PLAIN => return Err(BusError::Distrusted(Distrust::NoSeal)),
            Stage::Opening => {
                output.stay_plain();
                self.stage = Stage::Plain;
            }
            Stage::Accepting => self.stage = Stage::Plain,
            Stage::Plain => {}
        }
        Ok(Admitted::Frame)
    }
}

/// Seals the frames of one link in one direction.
#[derive(Debug)]
pub(super) struct Sealer {
    key: LessSafeKey,
    sequence: u64,
}

impl Sealer {
    fn new(secrets: &ClusterSecrets, nonces: [&LinkNonce; 2], direction: &[u8]) -> Box<Sealer> {
        Box::new(Sealer { key: derive_key(&secrets.0[0], nonces, direction), sequence: 0 })
    }

    /// Seals the next frame: what follows its header is encrypted, and the header can no longer be altered.
    pub(super) fn seal(&mut self, frame: &mut [u8]) {
        let (header, body) = frame.split_first_chunk_mut::<HEADER_LEN>().expect("it is a frame");
        header[SIGN_AT] = SEALED;
        header[SEQUENCE_AT..TAG_AT].copy_from_slice(&self.sequence.to_be_bytes()[1..]);
        header[TAG_AT..][..TAG_LEN].fill(0);
        let tag = self.key.seal_in_place_separate_tag(vector(self.sequence), Aad::from(&*header), body);
        let tag = tag.expect("a frame is shorter than what can be sealed at once");
        header[TAG_AT..][..TAG_LEN].copy_from_slice(tag.as_ref());
        self.sequence += 1;
    }
}

/// Opens the frames of one link in one direction.
#[derive(Debug)]
struct Opener {
    /// One for each secret until a frame has told which it is.
    keys: Vec<LessSafeKey>,
    sequence: u64,
}

impl Opener {
    fn new(secrets: &ClusterSecrets, nonces: [&LinkNonce; 2], direction: &[u8]) -> Opener {
        let keys = secrets.0.iter().map(|secret| derive_key(secret, nonces, direction)).collect();
        Opener { keys, sequence: 0 }
    }

    fn open(&mut self, frame: &mut [u8]) -> Result<(), Distrust> {
        if frame[SIGN_AT] != SEALED {
            return Err(Distrust::NoSeal);
        }
        if frame[SEQUENCE_AT..TAG_AT] != self.sequence.to_be_bytes()[1..] {
            return Err(Distrust::Order);
        }
        while self.keys.len() > 1 {
            // Trying a key spoils the frame if it is the wrong one.
            let mut copy = frame.to_vec();
            if open_with(&self.keys[0], self.sequence, &mut copy).is_ok() {
                self.keys.truncate(1);
            } else {
                self.keys.remove(0);
            }
        }
        open_with(&self.keys[0], self.sequence, frame)?;
        self.sequence += 1;
        Ok(())
    }
}

/// Leaves the frame as it was before it was sealed.
fn open_with(key: &LessSafeKey, sequence: u64, frame: &mut [u8]) -> Result<(), Distrust> {
    let (header, body) = frame.split_first_chunk_mut::<HEADER_LEN>().ok_or(Distrust::Seal)?;
    let mut tag = [0; TAG_LEN];
    tag.copy_from_slice(&header[TAG_AT..][..TAG_LEN]);
    header[TAG_AT..][..TAG_LEN].fill(0);
    key.open_in_place_separate_tag(vector(sequence), Aad::from(&*header), Tag::from(tag), body, 0..)
        .map_err(|_| Distrust::Seal)?;
    header[SIGN_AT..TAG_AT].fill(0);
    Ok(())
}

/// Makes a frame say a nonce: the first one of a link.
pub(super) fn greet(frame: &mut [u8], nonce: &LinkNonce) {
    frame[SIGN_AT] = GREETING;
    frame[SEQUENCE_AT..][..NONCE_LEN].copy_from_slice(nonce);
}

/// Makes a header that is nothing but a nonce: the answer to the first frame.
pub(super) fn answer(frame: &mut [u8], nonce: &LinkNonce) {
    frame[SIGN_AT] = ANSWER;
    frame[SEQUENCE_AT..][..NONCE_LEN].copy_from_slice(nonce);
}

fn nonce_in(frame: &[u8]) -> LinkNonce {
    *frame[SEQUENCE_AT..].first_chunk().expect("frames have a header")
}

/// The key of one direction of one link.
fn derive_key(secret: &[u8], [opener, accepter]: [&LinkNonce; 2], direction: &[u8]) -> LessSafeKey {
    let nonces = [opener.as_slice(), accepter].concat();
    let secret = Salt::new(HKDF_SHA256, &nonces).extract(secret);
    let info = [direction];
    let key = secret.expand(&info, &AES_256_GCM).expect("the key is short enough");
    LessSafeKey::new(UnboundKey::from(key))
}

/// Each is used once: the keys hold for one direction of one link, and nobody sends 2^56 frames on it.
fn vector(sequence: u64) -> Vector {
    let mut bytes = [0; 12];
    bytes[4..].copy_from_slice(&sequence.to_be_bytes());
    Vector::assume_unique_for_key(bytes)
}
