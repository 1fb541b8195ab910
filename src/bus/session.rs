//! Authenticated encryption of bus links with the cluster secret, so that only the cluster's nodes can use a
//! link. See docs/internals/protocol/bus.md, "Protected links".
//!
//! The initiator of a link sends a nonce with its first frame, and the acceptor answers with its own. HKDF
//! derives one key per direction from both nonces and the secret. Every later frame is encrypted with
//! AES-256-GCM, with its sequence number as the initialization vector. Decryption therefore fails if a frame
//! was forged, altered, dropped, replayed, reflected, or recorded on another link or before a restart. No
//! state about closed links is needed.
//!
//! These fields of the frame header are used:
//!
//! | offset | size | field                                                                   |
//! |--------|------|-------------------------------------------------------------------------|
//! | 110    | 1    | mode: 1 nonce of the initiator, 2 nonce of the acceptor, 3 encrypted    |
//! | 111    | 7    | sequence number, from 0; in modes 1 and 2, the start of the nonce       |
//! | 118    | 16   | the authentication tag                                                  |
//!
//! A node without a secret, or without support for encryption, answers the first frame like any other. That
//! tells the initiator that the link will not be encrypted.
//!
//! The acceptor sends its nonce in a header of type 17, and the initiator then resends its first frame. Each
//! direction's key is HKDF-SHA-256 of the secret. The salt is both nonces, the initiator's first. The info is `disque
//! bus 1, from the node that opened the link` or `disque bus 1, to the node that opened the link`. AES-256-GCM
//! authenticates the header, with a zeroed tag, and encrypts the rest. Its IV is the sequence number in twelve bytes.
//! Encrypted frames have no checksum.

use std::fmt;
use std::sync::Arc;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce as Iv, Tag, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};

use super::error::BusError;
use super::header::HEADER_LEN;
use super::writer::FrameWriter;

/// Random bytes that each side generates for each link.
pub type LinkNonce = [u8; NONCE_LEN];

const NONCE_LEN: usize = 23;
const MODE_AT: usize = 110;
const SEQUENCE_AT: usize = 111;
const SEQUENCE_LEN: usize = 7;
const TAG_AT: usize = 118;
const TAG_LEN: usize = 16;

/// The values of the byte at [`MODE_AT`].
const PLAIN: u8 = 0;
const GREETING: u8 = 1;
const ANSWER: u8 = 2;
const ENCRYPTED: u8 = 3;

const FROM_INITIATOR: &[u8] = b"disque bus 1, from the node that opened the link";
const TO_INITIATOR: &[u8] = b"disque bus 1, to the node that opened the link";

const _: () = assert!(SEQUENCE_AT + SEQUENCE_LEN == TAG_AT && SEQUENCE_AT + NONCE_LEN == TAG_AT + TAG_LEN);

/// The shared secrets of a cluster. A node encrypts with the first and decrypts with any of them, so that the
/// secret can be rotated one node at a time.
pub struct ClusterSecrets(Vec<Vec<u8>>);

impl ClusterSecrets {
    /// Stores the secrets, of which the first is used to encrypt. Returns `None` if there are none.
    pub fn new<'a>(secrets: impl IntoIterator<Item = &'a [u8]>) -> Option<Arc<ClusterSecrets>> {
        let secrets: Vec<_> = secrets.into_iter().map(<[u8]>::to_vec).collect();
        (!secrets.is_empty()).then(|| Arc::new(ClusterSecrets(secrets)))
    }
}

/// Shows only the number of secrets, so that they never reach a log.
impl fmt::Debug for ClusterSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterSecrets({})", self.0.len())
    }
}

/// Why a frame failed authentication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Distrust {
    /// The frame is not encrypted, but must be.
    NoSeal,
    /// The frame does not have the next sequence number.
    Order,
    /// The frame was altered, or encrypted with another secret or for another link.
    Seal,
}

/// The result of admitting a received frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admitted {
    /// The frame is now plaintext, and can be decoded.
    Frame,
    /// The frame belonged to the handshake, and must not be decoded. The writer may now have bytes to send.
    Agreement,
}

/// The receiving side of one link's encryption. It runs the handshake, and decrypts frames.
#[derive(Debug)]
pub struct Session {
    secrets: Arc<ClusterSecrets>,
    required: bool,
    nonce: LinkNonce,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// This node opened the link, and waits for the peer's nonce.
    Opening,
    /// The peer opened the link, and has not sent its nonce yet.
    Accepting,
    /// The peer does not encrypt, and encryption is optional.
    Plain,
    Encrypted(Decryptor),
}

impl Session {
    /// Creates the session of a link that this node opens. The first frame in `output` will carry `nonce`,
    /// and later frames wait for the answer. If `required` is set, unencrypted frames are rejected.
    pub fn opening(
        secrets: Arc<ClusterSecrets>,
        required: bool,
        nonce: LinkNonce,
        output: &mut FrameWriter,
    ) -> Session {
        output.greet_with(nonce);
        Session { secrets, required, nonce, stage: Stage::Opening }
    }

    /// Creates the session of a link that the peer has opened.
    pub fn accepting(secrets: Arc<ClusterSecrets>, required: bool, nonce: LinkNonce) -> Session {
        Session { secrets, required, nonce, stage: Stage::Accepting }
    }

    /// Returns whether the peer has proved that it knows a secret, by sending a frame that could be
    /// decrypted.
    pub fn is_proved(&self) -> bool {
        matches!(&self.stage, Stage::Encrypted(decryptor) if decryptor.sequence > 0)
    }

    /// Advances the handshake with a frame from [`FrameReader`](super::FrameReader), or decrypts the frame in
    /// place for [`decode`](super::decode). After an error the link must be closed, because no later frame
    /// would decrypt.
    pub fn admit(&mut self, frame: &mut [u8], output: &mut FrameWriter) -> Result<Admitted, BusError> {
        let mode = frame[MODE_AT];
        match &mut self.stage {
            Stage::Encrypted(decryptor) => decryptor.decrypt(frame).map_err(BusError::Distrusted)?,
            Stage::Opening if mode == ANSWER => {
                let theirs = nonce_in(frame);
                output.encrypt_with(Encryptor::new(&self.secrets, [&self.nonce, &theirs], FROM_INITIATOR));
                self.stage =
                    Stage::Encrypted(Decryptor::new(&self.secrets, [&self.nonce, &theirs], TO_INITIATOR));
                return Ok(Admitted::Agreement);
            }
            Stage::Accepting if mode == GREETING => {
                let theirs = nonce_in(frame);
                output.answer_with(
                    &self.nonce,
                    Encryptor::new(&self.secrets, [&theirs, &self.nonce], TO_INITIATOR),
                );
                self.stage =
                    Stage::Encrypted(Decryptor::new(&self.secrets, [&theirs, &self.nonce], FROM_INITIATOR));
                return Ok(Admitted::Agreement);
            }
            // The link is not encrypted. Refuses the frame if it must be, or if the frame is not plain.
            _ if self.required || mode != PLAIN => return Err(BusError::Distrusted(Distrust::NoSeal)),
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

/// Encrypts the frames of one link in one direction.
#[derive(Debug)]
pub(super) struct Encryptor {
    key: LessSafeKey,
    sequence: u64,
}

impl Encryptor {
    fn new(secrets: &ClusterSecrets, nonces: [&LinkNonce; 2], direction: &[u8]) -> Box<Encryptor> {
        Box::new(Encryptor { key: derive_key(&secrets.0[0], nonces, direction), sequence: 0 })
    }

    /// Encrypts the payload of the next frame in place, and authenticates its header as associated data.
    pub(super) fn encrypt(&mut self, frame: &mut [u8]) {
        let (header, body) = frame.split_first_chunk_mut::<HEADER_LEN>().expect("it is a frame");
        header[MODE_AT] = ENCRYPTED;
        // The field holds the low seven bytes of the number.
        header[SEQUENCE_AT..TAG_AT].copy_from_slice(&self.sequence.to_be_bytes()[1..]);
        header[TAG_AT..][..TAG_LEN].fill(0);
        let tag = self.key.seal_in_place_separate_tag(iv(self.sequence), Aad::from(&*header), body);
        let tag = tag.expect("a frame is shorter than what can be sealed at once");
        header[TAG_AT..][..TAG_LEN].copy_from_slice(tag.as_ref());
        self.sequence += 1;
    }
}

/// Decrypts the frames of one link in one direction.
#[derive(Debug)]
struct Decryptor {
    /// One key per secret, until the first frame has shown which secret the peer uses.
    keys: Vec<LessSafeKey>,
    sequence: u64,
}

impl Decryptor {
    fn new(secrets: &ClusterSecrets, nonces: [&LinkNonce; 2], direction: &[u8]) -> Decryptor {
        let keys = secrets.0.iter().map(|secret| derive_key(secret, nonces, direction)).collect();
        Decryptor { keys, sequence: 0 }
    }

    /// Decrypts the next frame in place. The first frame also selects the key.
    fn decrypt(&mut self, frame: &mut [u8]) -> Result<(), Distrust> {
        if frame[MODE_AT] != ENCRYPTED {
            return Err(Distrust::NoSeal);
        }
        if frame[SEQUENCE_AT..TAG_AT] != self.sequence.to_be_bytes()[1..] {
            return Err(Distrust::Order);
        }
        while self.keys.len() > 1 {
            // Tries the key on a copy, because a failed decryption destroys the frame.
            let mut copy = frame.to_vec();
            if decrypt_with(&self.keys[0], self.sequence, &mut copy).is_ok() {
                self.keys.truncate(1);
            } else {
                self.keys.remove(0);
            }
        }
        decrypt_with(&self.keys[0], self.sequence, frame)?;
        self.sequence += 1;
        Ok(())
    }
}

/// Decrypts a frame in place, and zeroes the encryption fields of its header.
fn decrypt_with(key: &LessSafeKey, sequence: u64, frame: &mut [u8]) -> Result<(), Distrust> {
    let (header, body) = frame.split_first_chunk_mut::<HEADER_LEN>().ok_or(Distrust::Seal)?;
    let mut tag = [0; TAG_LEN];
    tag.copy_from_slice(&header[TAG_AT..][..TAG_LEN]);
    header[TAG_AT..][..TAG_LEN].fill(0);
    key.open_in_place_separate_tag(iv(sequence), Aad::from(&*header), Tag::from(tag), body, 0..)
        .map_err(|_| Distrust::Seal)?;
    header[MODE_AT..TAG_AT].fill(0);
    Ok(())
}

/// Writes the initiator's nonce into the first frame of a link.
pub(super) fn greet(frame: &mut [u8], nonce: &LinkNonce) {
    frame[MODE_AT] = GREETING;
    frame[SEQUENCE_AT..][..NONCE_LEN].copy_from_slice(nonce);
}

/// Writes the acceptor's nonce into the blank frame that answers the greeting.
pub(super) fn answer(frame: &mut [u8], nonce: &LinkNonce) {
    frame[MODE_AT] = ANSWER;
    frame[SEQUENCE_AT..][..NONCE_LEN].copy_from_slice(nonce);
}

fn nonce_in(frame: &[u8]) -> LinkNonce {
    *frame[SEQUENCE_AT..].first_chunk().expect("frames have a header")
}

/// Derives the key for one direction of one link.
fn derive_key(secret: &[u8], [initiator, acceptor]: [&LinkNonce; 2], direction: &[u8]) -> LessSafeKey {
    let nonces = [initiator.as_slice(), acceptor].concat();
    let secret = Salt::new(HKDF_SHA256, &nonces).extract(secret);
    let info = [direction];
    let key = secret.expand(&info, &AES_256_GCM).expect("the key is short enough");
    LessSafeKey::new(UnboundKey::from(key))
}

/// Builds the initialization vector from a sequence number. It never repeats, because a key serves one
/// direction of one link, and no link carries 2^56 frames.
fn iv(sequence: u64) -> Iv {
    let mut bytes = [0; 12];
    bytes[4..].copy_from_slice(&sequence.to_be_bytes());
    Iv::assume_unique_for_key(bytes)
}
