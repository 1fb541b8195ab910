//! The types of the TLS parameters, which use the same keywords as Redis.

use crate::types::value::{Value, ValueError, one};

/// Whether clients must present a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsAuthClients {
    /// A certificate is required.
    Yes,
    /// No certificate is requested.
    No,
    /// A certificate is optional, but one that is presented must be valid.
    Optional,
}

impl Value for TlsAuthClients {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        const EXPECTED: &str = "one of yes, no, optional";
        match one(words, EXPECTED)?.to_ascii_lowercase().as_slice() {
            b"yes" => Ok(TlsAuthClients::Yes),
            b"no" => Ok(TlsAuthClients::No),
            b"optional" => Ok(TlsAuthClients::Optional),
            _ => Err(ValueError::Expected(EXPECTED)),
        }
    }

    fn show(&self) -> Vec<u8> {
        match self {
            TlsAuthClients::Yes => b"yes".to_vec(),
            TlsAuthClients::No => b"no".to_vec(),
            TlsAuthClients::Optional => b"optional".to_vec(),
        }
    }
}

/// Whether links between nodes use TLS. Nodes with adjacent modes can communicate, which allows a rolling migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsCluster {
    /// No link uses TLS.
    No,
    /// Inbound links may use TLS. Outbound links do not.
    Accept,
    /// Inbound links may use TLS, and outbound links do.
    Connect,
    /// All links use TLS.
    Yes,
}

impl Value for TlsCluster {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        const EXPECTED: &str = "one of no, accept, connect, yes";
        let word = one(words, EXPECTED)?;
        let all = [TlsCluster::No, TlsCluster::Accept, TlsCluster::Connect, TlsCluster::Yes];
        all.into_iter()
            .find(|mode| mode.show().eq_ignore_ascii_case(word))
            .ok_or(ValueError::Expected(EXPECTED))
    }

    fn show(&self) -> Vec<u8> {
        match self {
            TlsCluster::No => b"no".to_vec(),
            TlsCluster::Accept => b"accept".to_vec(),
            TlsCluster::Connect => b"connect".to_vec(),
            TlsCluster::Yes => b"yes".to_vec(),
        }
    }
}

/// The enabled TLS versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsProtocols {
    /// TLSv1.2 and TLSv1.3.
    Both,
    /// TLSv1.2.
    Only12,
    /// TLSv1.3.
    Only13,
}

/// Accepts one or two versions, also inside one pair of quotes, as Redis guides write them.
impl Value for TlsProtocols {
    const MANY_WORDS: bool = true;

    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        let words =
            words.iter().flat_map(|word| word.split(u8::is_ascii_whitespace)).filter(|w| !w.is_empty());
        let (mut v12, mut v13) = (false, false);
        for word in words {
            match word.to_ascii_lowercase().as_slice() {
                b"tlsv1.2" => v12 = true,
                b"tlsv1.3" => v13 = true,
                _ => return Err(ValueError::Expected("TLSv1.2, TLSv1.3 or both")),
            }
        }
        match (v12, v13) {
            (true, true) => Ok(TlsProtocols::Both),
            (true, false) => Ok(TlsProtocols::Only12),
            (false, true) => Ok(TlsProtocols::Only13),
            (false, false) => Err(ValueError::Expected("TLSv1.2, TLSv1.3 or both")),
        }
    }

    fn show(&self) -> Vec<u8> {
        match self {
            TlsProtocols::Both => b"TLSv1.2 TLSv1.3".to_vec(),
            TlsProtocols::Only12 => b"TLSv1.2".to_vec(),
            TlsProtocols::Only13 => b"TLSv1.3".to_vec(),
        }
    }
}
