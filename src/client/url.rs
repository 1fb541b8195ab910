//! Parses server URLs of the form `disque://[user:password@]host[:port]`. `redis://` is a synonym, and `disques://`
//! or `rediss://` enables TLS.

use std::fmt;

use percent_encoding::percent_decode_str;

use super::connection::{Address, DEFAULT_PORT};
use super::session::Credentials;

/// A parsed server URL.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ServerUrl {
    pub(crate) address: Address,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) is_encrypted: bool,
}

/// Why a URL was refused. It quotes nothing: in a malformed URL, any part may belong to the password.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum UrlError {
    Scheme,
    NoHost,
    Port,
    /// The URL has a path, but there are no numbered databases.
    Path,
    /// The URL has a query, or options after a comma. Ignoring `ssl=true` would send the password in the clear.
    Options,
    /// The part before the @ has no colon, so it could be either a user or a password.
    NoColon,
}

impl fmt::Display for UrlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            UrlError::Scheme => "a server URL begins with disque://, disques://, redis:// or rediss://",
            UrlError::NoHost => "the URL names no host",
            UrlError::Port => "the port must be a number from 1 to 65535",
            UrlError::Path => {
                "the URL must end after the host and port (percent-encode / ? # and , in a password)"
            }
            UrlError::Options => {
                "the URL takes no options such as ?ssl=true; for TLS, begin it with disques:// (percent-encode ? in a password)"
            }
            UrlError::NoColon => "what stands before the @ must be user:password or :password",
        })
    }
}

impl std::error::Error for UrlError {}

impl std::str::FromStr for ServerUrl {
    type Err = UrlError;

    fn from_str(url: &str) -> Result<Self, UrlError> {
        let (scheme, rest) = url.split_once("://").ok_or(UrlError::Scheme)?;
        let is_one_of = |known: [&str; 2]| known.iter().any(|known| scheme.eq_ignore_ascii_case(known));
        let is_encrypted = is_one_of(["disques", "rediss"]);
        if !is_encrypted && !is_one_of(["disque", "redis"]) {
            return Err(UrlError::Scheme);
        }
        let (authority, path) = rest.find(['/', '?', '#']).map_or((rest, ""), |end| rest.split_at(end));
        if path.contains('?') {
            return Err(UrlError::Options);
        }
        if !matches!(path, "" | "/") {
            return Err(UrlError::Path);
        }
        // Split at the last @, since unescaped passwords often contain one.
        let (credentials, host_port) = match authority.rsplit_once('@') {
            Some((user_info, host_port)) => (Some(parse_credentials(user_info)?), host_port),
            None => (None, authority),
        };
        if host_port.contains('=') {
            return Err(UrlError::Options);
        }
        let (host, port) = parse_host_port(host_port)?;
        Ok(ServerUrl { address: Address::Tcp { host, port }, credentials, is_encrypted })
    }
}

/// Parses `--url`. The parsers that come with clap would repeat an invalid value, and so its password, in their
/// errors.
#[cfg(feature = "tools")]
#[derive(Clone)]
pub(crate) struct UrlParser;

#[cfg(feature = "tools")]
impl clap::builder::TypedValueParser for UrlParser {
    type Value = ServerUrl;

    fn parse_ref(
        &self,
        command: &clap::Command,
        _: Option<&clap::Arg>,
        value: &std::ffi::OsStr,
    ) -> Result<ServerUrl, clap::Error> {
        use clap::error::ErrorKind;
        let text =
            value.to_str().ok_or_else(|| clap::Error::new(ErrorKind::InvalidUtf8).with_cmd(command))?;
        text.parse().map_err(|why| {
            clap::Error::raw(ErrorKind::ValueValidation, format!("invalid value for '--url': {why}\n"))
                .with_cmd(command)
        })
    }
}

fn parse_credentials(user_info: &str) -> Result<Credentials, UrlError> {
    let (user, password) = user_info.split_once(':').ok_or(UrlError::NoColon)?;
    let user = Vec::from_iter(percent_decode_str(user));
    let user = if user.is_empty() { None } else { Some(user) };
    Ok(Credentials { user, password: percent_decode_str(password).collect() })
}

fn parse_host_port(host_port: &str) -> Result<(String, u16), UrlError> {
    let (host, port) = match host_port.strip_prefix('[') {
        Some(rest) => {
            let (host, after) = rest.split_once(']').ok_or(UrlError::NoHost)?;
            (host, after.strip_prefix(':').unwrap_or(after))
        }
        None => host_port.rsplit_once(':').unwrap_or((host_port, "")),
    };
    if host.is_empty() {
        return Err(UrlError::NoHost);
    }
    let port = match port {
        "" => DEFAULT_PORT,
        digits => match digits.parse() {
            Ok(port) if port > 0 => port,
            _ => return Err(UrlError::Port),
        },
    };
    Ok((host.to_string(), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tcp(host: &str, port: u16) -> Address {
        Address::Tcp { host: host.to_string(), port }
    }

    fn parsed(url: &str) -> ServerUrl {
        url.parse().expect(url)
    }

    #[test]
    fn host_alone_uses_the_default_port() {
        for url in ["disque://queue.example", "redis://queue.example/", "DISQUE://queue.example:"] {
            let address = tcp("queue.example", 7711);
            assert_eq!(parsed(url), ServerUrl { address, credentials: None, is_encrypted: false });
        }
    }

    #[test]
    fn user_and_password_are_percent_decoded() {
        let url = parsed("disque://ann%40x:p%3a%ff:y@h:1");
        let credentials = Credentials { user: Some(b"ann@x".to_vec()), password: b"p:\xff:y".to_vec() };
        assert_eq!((url.address, url.credentials), (tcp("h", 1), Some(credentials)));
    }

    #[test]
    fn disques_and_rediss_urls_use_tls() {
        assert!(["disques://h", "rediss://h:1", "Disques://:p@h"].iter().all(|url| parsed(url).is_encrypted));
    }

    #[test]
    fn password_needs_no_user() {
        let credentials = Credentials { user: None, password: b"a@b".to_vec() };
        assert_eq!(parsed("redis://:a@b@h").credentials, Some(credentials));
    }

    #[test]
    fn ipv6_addresses_stand_in_brackets() {
        assert_eq!(parsed("disque://[::1]").address, tcp("::1", 7711));
        assert_eq!(parsed("disque://[fe80::2]:65535").address, tcp("fe80::2", 65535));
    }

    #[test]
    fn each_invalid_url_has_its_error() {
        let fault = |url: &str| url.parse::<ServerUrl>().expect_err(url);
        assert_eq!(fault("http://h"), UrlError::Scheme);
        assert_eq!(fault("h:7711"), UrlError::Scheme);
        assert_eq!(fault("disque://"), UrlError::NoHost);
        assert_eq!(fault("disque://:7711"), UrlError::NoHost);
        assert_eq!(fault("disque://h:0"), UrlError::Port);
        assert_eq!(fault("disque://h:65536"), UrlError::Port);
        assert_eq!(fault("redis://h/0"), UrlError::Path);
        assert_eq!(fault("redis://:p@h/0?ssl=true"), UrlError::Options);
        assert_eq!(fault("redis://h,ssl=true"), UrlError::Options);
        assert_eq!(fault("disque://secret@h"), UrlError::NoColon);
    }
}
