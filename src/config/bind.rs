//! The addresses to listen on, as the value of `bind` and `http-bind`. `Value::show` formats them for CONFIG
//! GET, and `Value::write` for a configuration file.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::words::{list_items, quote};
use crate::types::value::{Value, ValueError};

/// An address to listen on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BindAddress {
    /// The IP address. The unspecified address means all addresses of its family.
    pub ip: IpAddr,
    /// Whether the server starts even if the machine lacks this address. Written with a leading minus.
    pub optional: bool,
}

/// The addresses to listen on; none means all of the machine's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BindAddresses(Vec<BindAddress>);

/// Most addresses to listen on.
const MAX_BIND_ADDRESSES: usize = 16;

impl BindAddresses {
    /// Only the loopback address, 127.0.0.1.
    pub(super) fn loopback() -> BindAddresses {
        BindAddresses(vec![BindAddress { ip: IpAddr::V4(Ipv4Addr::LOCALHOST), optional: false }])
    }

    /// Whether this listens on all addresses of a family, and so on whichever networks the machine is connected to.
    pub(super) fn has_wildcard(&self) -> bool {
        self.0.is_empty() || self.0.iter().any(|address| address.ip.to_canonical().is_unspecified())
    }

    /// The addresses, as they were given. Empty: all addresses, IPv4 and IPv6.
    pub fn addresses(&self) -> &[BindAddress] {
        &self.0
    }
}

impl Value for BindAddresses {
    const MANY_WORDS: bool = true;

    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        const EXPECTED: ValueError = ValueError::Expected(
            "1 to 16 IP addresses, such as 127.0.0.1 or ::1 (no host names but localhost)",
        );
        if matches!(words, [b""]) {
            return Ok(BindAddresses::default());
        }
        // A machine may have no IPv6, so that address of `localhost` is optional.
        let expand = |word| match <[u8]>::eq_ignore_ascii_case(word, b"localhost") {
            true => vec![&b"127.0.0.1"[..], b"-::1"],
            false => vec![word],
        };
        let words: Vec<&[u8]> = list_items(words).into_iter().flat_map(expand).collect();
        if words.is_empty() || words.len() > MAX_BIND_ADDRESSES {
            return Err(EXPECTED);
        }
        words.iter().map(|word| address(word)).collect::<Option<_>>().map(BindAddresses).ok_or(EXPECTED)
    }

    fn show(&self) -> Vec<u8> {
        let minus = |address: &BindAddress| if address.optional { "-" } else { "" };
        let addresses: Vec<String> =
            self.0.iter().map(|address| format!("{}{}", minus(address), address.ip)).collect();
        addresses.join(" ").into_bytes()
    }

    fn write(&self) -> Option<Vec<u8>> {
        // Write an empty list explicitly. Omitting the line would restore the default, which is not "all addresses" for
        // every parameter.
        Some(if self.0.is_empty() { quote(b"") } else { self.show() })
    }
}

fn address(word: &[u8]) -> Option<BindAddress> {
    let (word, optional) = word.strip_prefix(b"-").map_or((word, false), |word| (word, true));
    let ip = match word {
        // The wildcards that Redis uses for all IPv4 and all IPv6 addresses.
        b"*" => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        b"::*" => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        word => std::str::from_utf8(word).ok()?.parse().ok()?,
    };
    Some(BindAddress { ip, optional })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::kinds::tests::{parse, reads_back};
    use super::*;

    #[test]
    fn one_to_sixteen_addresses_bind() {
        let both = parse::<BindAddresses>("127.0.0.1 -::1").unwrap();
        let expected = [("127.0.0.1", false), ("::1", true)]
            .map(|(ip, optional)| BindAddress { ip: ip.parse().unwrap(), optional });
        assert_eq!(both.addresses(), expected);
        assert_eq!(both.show(), b"127.0.0.1 -::1");
        assert_eq!(parse("* -::*"), parse::<BindAddresses>("0.0.0.0 -::"));
        assert_eq!(parse("localhost"), Ok(both.clone()));
        assert_eq!(parse("127.0.0.1,-::1"), Ok(both.clone()));
        assert!(parse::<BindAddresses>(&"::1 ".repeat(16)).is_ok());
        for line in [&"::1 ".repeat(17), "queue-1", "127.0.0.1 \"\"", "", "127.0.0.1:80", "-", "--::1"] {
            assert!(parse::<BindAddresses>(line).is_err(), "{line}");
        }
        reads_back(&both);
        reads_back(&BindAddresses::default());
    }

    proptest! {
        #[test]
        fn values_round_trip_through_text(
            addresses in prop::collection::vec(any::<(IpAddr, bool)>(), 0..=MAX_BIND_ADDRESSES)
        ) {
            let address = |(ip, optional)| BindAddress { ip, optional };
            reads_back(&BindAddresses(addresses.into_iter().map(address).collect()));
        }
    }
}
