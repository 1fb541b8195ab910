//! Parses server URLs of the form `disque://[user:password@]host[:port][,host[:port]]`. `redis://` is a synonym, and
//! `disques://` or `rediss://` enables TLS. The other packages read the same forms (tests/clients/behaviour/table.toml).

use std::fmt;
use std::str::FromStr;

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

/// A list of servers. The first login counts for all, and so does TLS.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ServerUrls {
    /// There is at least one.
    pub(crate) addresses: Vec<Address>,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) is_encrypted: bool,
}

/// Why a URL was refused. It quotes nothing: in a malformed URL, any part may belong to the password.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum UrlError {
    Scheme,
    NoHost,
    Port,
    /// The URL has a path other than `/0`, but there are no numbered databases.
    Path,
    /// The URL has a query, or options after a comma. Ignoring `ssl=true` would send the password in the clear.
    Options,
    /// What looks like a password may be options or another URL, as in `host?tls_ca=/openssl@3`.
    Ambiguous,
    Several,
}

impl fmt::Display for UrlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            UrlError::Scheme => "a server URL begins with disque://, disques://, redis:// or rediss://",
            UrlError::NoHost => "the URL names no host",
            UrlError::Port => "the port must be a number from 1 to 65535",
            UrlError::Path => "the URL takes no path or database number but /0",
            UrlError::Options => "the URL takes no options such as ?ssl=true; for TLS, begin it with disques://",
            UrlError::Ambiguous => {
                "an option or another URL stands before an @; for TLS, begin with disques://, put commas between URLs, \
                 and percent-encode passwords"
            }
            UrlError::Several => "the URL must name only one host",
        })
    }
}

impl std::error::Error for UrlError {}

impl FromStr for ServerUrl {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        let ServerUrls { addresses, credentials, is_encrypted } = text.parse()?;
        let [address] = addresses.try_into().map_err(|_| UrlError::Several)?;
        Ok(ServerUrl { address, credentials, is_encrypted })
    }
}

impl FromStr for ServerUrls {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        let mut urls = ServerUrls::default();
        urls.read(text).map(|()| urls)
    }
}

impl ServerUrls {
    /// Adds the servers of one URL, or of several with commas or semicolons between them. After an error, it has those
    /// that stand before the fault.
    pub(super) fn read(&mut self, text: &str) -> Result<(), UrlError> {
        let mut start = 0;
        for (at, _) in text.match_indices([',', ';']) {
            if without_scheme(text[at + 1..].trim_start()).is_some() {
                self.read_one(text[start..at].trim())?;
                start = at + 1;
            }
        }
        self.read_one(text[start..].trim())
    }

    fn read_one(&mut self, url: &str) -> Result<(), UrlError> {
        let (rest, is_encrypted) = match (without_scheme(url), url.split_once(':')) {
            (Some(known), _) => known,
            (None, Some((scheme, rest))) if !scheme.is_empty() && rest.starts_with("//") => {
                return Err(UrlError::Scheme);
            }
            (None, _) => (url, false),
        };
        self.is_encrypted |= is_encrypted;
        // Split at the last @, since unescaped passwords often contain one.
        let (login, nodes) =
            rest.rsplit_once('@').map_or((None, rest), |(login, nodes)| (Some(login), nodes));
        let credentials = login.map(parse_credentials).transpose()?;
        self.credentials = self.credentials.take().or(credentials);
        if nodes.contains(['?', '=']) {
            return Err(UrlError::Options);
        }
        for node in nodes.split(',').map(str::trim) {
            let (host_port, path) = node.split_once('/').unwrap_or((node, ""));
            let (host, port) = parse_host_port(host_port)?;
            if !matches!(path.trim_matches('/'), "" | "0") {
                return Err(UrlError::Path);
            }
            self.addresses.push(Address::Tcp { host, port });
        }
        Ok(())
    }
}

/// Parses `--url` as a [`ServerUrl`].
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
        parse_argument(command, value)
    }
}

/// Parses `--url` as [`ServerUrls`].
#[cfg(feature = "tools")]
#[derive(Clone)]
pub(crate) struct UrlsParser;

#[cfg(feature = "tools")]
impl clap::builder::TypedValueParser for UrlsParser {
    type Value = ServerUrls;

    fn parse_ref(
        &self,
        command: &clap::Command,
        _: Option<&clap::Arg>,
        value: &std::ffi::OsStr,
    ) -> Result<ServerUrls, clap::Error> {
        parse_argument(command, value)
    }
}

/// The parsers that come with clap would repeat an invalid value, and so its password, in their errors.
#[cfg(feature = "tools")]
fn parse_argument<T: FromStr<Err = UrlError>>(
    command: &clap::Command,
    value: &std::ffi::OsStr,
) -> Result<T, clap::Error> {
    use clap::error::ErrorKind;
    let text = value.to_str().ok_or_else(|| clap::Error::new(ErrorKind::InvalidUtf8).with_cmd(command))?;
    text.parse().map_err(|why| {
        clap::Error::raw(ErrorKind::ValueValidation, format!("invalid value for '--url': {why}\n"))
            .with_cmd(command)
    })
}

/// Returns what follows a known scheme, and whether that asks for TLS.
fn without_scheme(url: &str) -> Option<(&str, bool)> {
    let (scheme, rest) = url.split_once("://")?;
    match &*scheme.to_ascii_lowercase() {
        "disque" | "redis" => Some((rest, false)),
        "disques" | "rediss" => Some((rest, true)),
        _ => None,
    }
}

/// Without a colon, all of `login` is the password.
fn parse_credentials(login: &str) -> Result<Credentials, UrlError> {
    let lower = login.to_ascii_lowercase();
    let is_option = |text: &str| {
        let name = text.split_once('=').map_or("", |(name, _)| name);
        ["ssl", "tls", "password"].iter().any(|start| name.starts_with(start))
    };
    if lower.split(['?', '&']).skip(1).any(is_option) || has_scheme(&lower) {
        return Err(UrlError::Ambiguous);
    }
    let (user, password) = login.split_once(':').unwrap_or(("", login));
    let user = Vec::from_iter(percent_decode_str(user));
    let user = if user.is_empty() { None } else { Some(user) };
    Ok(Credentials { user, password: percent_decode_str(password).collect() })
}

/// Whether a login in lower case has a scheme for TLS, even with a typo, or a further URL of any scheme.
fn has_scheme(login: &str) -> bool {
    fn after_name(text: &str) -> &str {
        text.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '+'))
    }
    let mut after_tls = ["disques", "rediss"].iter().flat_map(|scheme| login.split(scheme).skip(1));
    let mut further = login.split(|c: char| matches!(c, ',' | ';') || c.is_whitespace()).skip(1);
    after_tls.any(|rest| ["/", ":/"].iter().any(|end| after_name(rest).starts_with(end)))
        || further.any(|part| !part.starts_with(':') && after_name(part).starts_with("://"))
}

fn parse_host_port(host_port: &str) -> Result<(String, u16), UrlError> {
    let (host, port) = match host_port.strip_prefix('[') {
        Some(rest) => {
            let (host, after) = rest.split_once(']').ok_or(UrlError::NoHost)?;
            (host, after.strip_prefix(':').unwrap_or(after))
        }
        None => host_port.rsplit_once(':').unwrap_or((host_port, "")),
    };
    if host.is_empty() || host.contains([' ', '#']) {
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
    fn a_login_may_resemble_a_url() {
        let credentials = Credentials { user: Some(b"rediss".to_vec()), password: b"a,b;c/d".to_vec() };
        assert_eq!(parsed("disque://rediss:a,b;c/d@h").credentials, Some(credentials));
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
        assert_eq!(fault("disque://a,b"), UrlError::Several);
        assert_eq!(fault("disque://"), UrlError::NoHost);
        assert_eq!(fault("disque://:7711"), UrlError::NoHost);
        assert_eq!(fault("disque://h:0"), UrlError::Port);
        assert_eq!(fault("disque://h:65536"), UrlError::Port);
        assert_eq!(fault("redis://h/1"), UrlError::Path);
        assert_eq!(fault("redis://:p@h/0?ssl=true"), UrlError::Options);
        assert_eq!(fault("redis://h,ssl=true"), UrlError::Options);
        assert_eq!(fault("disque://h?tls_ca=/openssl@3"), UrlError::Ambiguous);
        for url in
            ["disques:/:p@h", "Rediss//:p@h", "disque://a,disques+redis://:p@b", "disque://a;tls://:p@b"]
        {
            assert_eq!(fault(url), UrlError::Ambiguous);
        }
    }
}
