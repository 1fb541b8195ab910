//! The name and the secret of a cluster, and what nodes without the secret may do.

use std::fmt;

use super::words::quote;
use crate::types::text::{normalize, with_plain_spaces};
use crate::types::value::{Value, ValueError, one};

/// The shared secret of a cluster, or two secrets during a rotation. `Debug` hides them, to keep them out of logs.
///
/// It holds the text as it was configured, with a comma between two secrets.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ClusterSecret(Vec<u8>);

const SHORTEST: usize = 16;
const LONGEST: usize = 512;
const EXPECTED: ValueError = ValueError::Expected(
    "a secret of 16 to 512 characters without blanks or commas, such as 'openssl rand -hex 32' prints, or two \
     with a comma between them",
);

impl ClusterSecret {
    /// Iterates over the secrets, starting with the one to use.
    pub fn secrets(&self) -> impl Iterator<Item = &[u8]> {
        self.0.split(|byte| *byte == b',').filter(|secret| !secret.is_empty())
    }

    /// Parses a secret file: one secret, or two separated by a comma or a newline.
    pub fn of_file(text: &[u8]) -> Result<ClusterSecret, ValueError> {
        let text = normalize(text)
            .map_err(|_| ValueError::Expected("text in UTF-8, or in UTF-16 with a byte order mark"))?;
        let text = with_plain_spaces(&text);
        let words: Vec<&[u8]> = text
            .split(|byte| byte.is_ascii_whitespace() || *byte == b',')
            .filter(|w| !w.is_empty())
            .collect();
        if words.is_empty() { Err(EXPECTED) } else { ClusterSecret::parse(&[&words.join(&b',')]) }
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterSecret({})", self.secrets().count())
    }
}

impl Value for ClusterSecret {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        let ValueError::Expected(expected) = EXPECTED else { unreachable!("it is that one") };
        let word = one(words, expected)?;
        if word.is_empty() {
            return Ok(ClusterSecret::default());
        }
        let secrets: Vec<&[u8]> = word.split(|byte| *byte == b',').collect();
        let is_good = |secret: &&[u8]| {
            (SHORTEST..=LONGEST).contains(&secret.len()) && secret.iter().all(u8::is_ascii_graphic)
        };
        if secrets.len() > 2 || !secrets.iter().all(is_good) {
            return Err(EXPECTED);
        }
        Ok(ClusterSecret(word.to_vec()))
    }

    fn show(&self) -> Vec<u8> {
        self.0.clone()
    }

    fn write(&self) -> Option<Vec<u8>> {
        (!self.0.is_empty()).then(|| quote(&self.0))
    }
}

/// The name that distinguishes a cluster from others; empty if it has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterName(Vec<u8>);

impl ClusterName {
    /// Its text.
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl Value for ClusterName {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        one(words, "one word").map(|word| ClusterName(word.to_vec()))
    }

    fn show(&self) -> Vec<u8> {
        self.0.clone()
    }

    fn write(&self) -> Option<Vec<u8>> {
        (!self.0.is_empty()).then(|| quote(&self.0))
    }
}

/// Whether other nodes must authenticate when a cluster secret is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterAuth {
    /// No authentication, as if there were no secret.
    Off,
    /// Nodes that know the secret authenticate, and others are accepted too.
    Optional,
    /// Nodes that do not authenticate are rejected.
    Required,
}

impl Value for ClusterAuth {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        const EXPECTED: &str = "one of off, optional, required";
        match one(words, EXPECTED)?.to_ascii_lowercase().as_slice() {
            b"off" => Ok(ClusterAuth::Off),
            b"optional" => Ok(ClusterAuth::Optional),
            b"required" => Ok(ClusterAuth::Required),
            _ => Err(ValueError::Expected(EXPECTED)),
        }
    }

    fn show(&self) -> Vec<u8> {
        match self {
            ClusterAuth::Off => b"off".to_vec(),
            ClusterAuth::Optional => b"optional".to_vec(),
            ClusterAuth::Required => b"required".to_vec(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_limited_in_length_and_number() {
        let parse = |text: &str| ClusterSecret::parse(&[text.as_bytes()]).map(|s| s.secrets().count());
        let long = "x".repeat(512);
        assert_eq!(parse(""), Ok(0));
        assert_eq!(parse("0123456789abcdef"), Ok(1));
        assert_eq!(parse(&format!("0123456789abcdef,{long}")), Ok(2));
        let three = ["0123456789abcdef"; 3].join(",");
        for text in ["0123456789abcde", "0123456789abcdef,", "0123456789 abcdef", &three, &format!("{long}x")]
        {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_secret_file_may_have_line_endings_but_not_be_empty() {
        let of_file = |text: &str| ClusterSecret::of_file(text.as_bytes()).map(|secret| secret.show());
        assert_eq!(of_file("0123456789abcdef\n"), Ok(b"0123456789abcdef".to_vec()));
        let two = b"0123456789abcdef,fedcba9876543210".to_vec();
        assert_eq!(of_file("0123456789abcdef\r\nfedcba9876543210\n"), Ok(two));
        assert!(of_file("").is_err() && of_file("\n").is_err() && of_file("short").is_err());
    }

    #[test]
    fn no_secret_is_in_debug_output() {
        let secret = ClusterSecret::parse(&[b"0123456789abcdef"]).unwrap();
        assert_eq!(format!("{secret:?}"), "ClusterSecret(1)");
    }
}
