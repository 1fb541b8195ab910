//! Access checks that protect against requests which other websites make a browser send (CSRF and DNS rebinding).

use std::net::{IpAddr, SocketAddr};

use super::caller::Caller;
use super::request::{Method, Request};
use super::response::Response;

/// Every dashboard action needs this header. Another origin can only send it after a CORS preflight, which is never granted.
const ACTION_HEADER: &str = "x-disque-action";
/// The `SameSite=Strict` cookie in which the dashboard repeats the header's value.
const TOKEN_COOKIE: &[u8] = b"disque-csrf=";
const MIN_TOKEN_LEN: usize = 16;
pub(super) const NEEDS_PASSWORD: &str =
    "NOAUTH commands from other machines need a password; set requirepass";

/// Returns the 401 response to an unauthenticated request.
pub(super) fn ask_for_password() -> Response {
    let refusal =
        Response::text(401, "this needs the server's password (requirepass), or a user with its password\n");
    refusal.with("www-authenticate", "Basic realm=\"disque\", charset=\"UTF-8\"")
}

/// Returns the 403 response to a caller whom protected mode refuses.
pub(super) fn refuse_other_machine() -> Response {
    Response::text(
        403,
        "protected mode serves other machines only /health/live and /health/ready; set a password (requirepass), specific \
         addresses in bind and http-bind, or protected-mode no if nobody else can reach the ports\n",
    )
}

/// Prevents DNS rebinding: without a password, `Host` must be an IP address or `localhost`. Otherwise a website could
/// point its own domain at this machine, and the browser would treat the dashboard as part of that site.
pub(super) fn check_host(request: &Request, password: Option<&[u8]>) -> Result<(), Response> {
    let host = request.header("host").and_then(|host| std::str::from_utf8(host).ok()).unwrap_or_default();
    if password.is_some() || is_own_name(host) {
        return Ok(());
    }
    Err(Response::text(403, "ask for an IP address or localhost, or set a password (requirepass)\n"))
}

/// Whether a `Host` value, without its port, is `localhost` or an IP address.
fn is_own_name(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.rsplit_once(':').map_or(host, |(name, _)| name),
    };
    name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok()
}

/// Refuses cross-site request forgery.
///
/// A reverse proxy may rewrite `Host`, so that it differs from `Origin`. Browsers then prove the origin with `Sec-Fetch-Site`.
/// They send that only to HTTPS and localhost; elsewhere the dashboard proves it with a double-submit cookie.
pub(super) fn check_same_origin(request: &Request) -> Result<(), Response> {
    let is_same_origin = match (request.header("sec-fetch-site"), request.header("origin")) {
        (Some(site), _) => site == b"same-origin",
        (None, Some(origin)) => {
            let host = origin.strip_prefix(b"http://").or_else(|| origin.strip_prefix(b"https://"));
            (host.is_some() && host == request.header("host")) || has_token(request)
        }
        // Browsers send `Origin` with cross-site POST requests, so this is not one.
        (None, None) => true,
    };
    if is_same_origin && request.header(ACTION_HEADER).is_some() && request.is_json() {
        return Ok(());
    }
    Err(Response::text(
        403,
        "actions must come from this server's dashboard; behind a proxy, allow its cookie\n",
    ))
}

/// Whether the action header has the same token as the dashboard's cookie.
fn has_token(request: &Request) -> bool {
    let Some(token) = request.header(ACTION_HEADER).filter(|token| token.len() >= MIN_TOKEN_LEN) else {
        return false;
    };
    let mut cookies = request.headers("cookie").flat_map(|line| line.split(|byte| *byte == b';'));
    cookies.any(|cookie| cookie.trim_ascii().strip_prefix(TOKEN_COOKIE) == Some(token))
}

/// Returns the caller if it may run commands, or else a status code and an error text.
///
/// A password must be sent as a bearer token, because browsers remember HTTP Basic credentials and attach them to
/// cross-site requests. Without a password, only local programs are allowed, and browsers are refused: a website can
/// make a browser request any address, but cannot remove the headers that identify a browser.
pub(super) fn check_program(
    request: &Request,
    caller: Option<Caller>,
) -> Result<Caller, (u16, &'static str)> {
    const NO_TOKEN: &str =
        "NOAUTH send the server's password (requirepass), or user:password, as Authorization: Bearer";
    match caller {
        // The caller is the default user, which needs no password on this server.
        Some(caller) if caller.password.is_none() => {
            check_local_program(request, caller.peer).map(|()| caller)
        }
        Some(caller) if caller.is_bearer => Ok(caller),
        _ => Err((401, NO_TOKEN)),
    }
}

/// Accepts a request without a password only from a program on this machine: not through a proxy, and not from a
/// browser.
fn check_local_program(request: &Request, peer: SocketAddr) -> Result<(), (u16, &'static str)> {
    let has = |name: &str| request.header(name).is_some();
    if !peer.ip().to_canonical().is_loopback() || has("forwarded") || has("x-forwarded-for") {
        return Err((403, NEEDS_PASSWORD));
    }
    let host = request.header("host").and_then(|host| std::str::from_utf8(host).ok()).unwrap_or_default();
    let browser = request.header("user-agent").is_some_and(|agent| agent.starts_with(b"Mozilla/"));
    if browser || has("origin") || has("referer") || has("sec-fetch-site") || !is_own_name(host) {
        return Err((403, "ERR web pages may not run commands; programs ask for an IP address or localhost"));
    }
    if request.method == Method::Post && !request.is_json() {
        return Err((403, "ERR send commands with Content-Type: application/json"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::caller::Authenticator;
    use super::super::request::tests::parsed;
    use super::*;

    const PEER: SocketAddr = SocketAddr::new(IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 5);

    fn authenticator(password: Option<&[u8]>) -> Authenticator {
        Authenticator { requirepass: password.map(<[u8]>::to_vec), ..Authenticator::default() }
    }

    fn asking(fields: &str) -> Request {
        parsed(&format!("GET / HTTP/1.1\r\n{fields}\r\n\r\n"))
    }

    #[test]
    fn the_password_is_taken_as_basic_and_as_bearer() {
        let admitted = |fields: &str| authenticator(Some(b"se:kret")).caller(&asking(fields), PEER).is_some();
        assert!(admitted("Authorization: Bearer se:kret"));
        assert!(admitted("authorization: bearer  se:kret"));
        // any:se:kret
        assert!(admitted("Authorization: Basic YW55OnNlOmtyZXQ="));
        for fields in [
            "X: y",
            "Authorization: Bearer",
            "Authorization: Bearer se:kre",
            "Authorization: Bearer se:kret2",
            // se:kret, whose user is se
            "Authorization: Basic c2U6a3JldA==",
            "Authorization: Basic !!!",
            "Authorization: Digest se:kret",
        ] {
            assert!(!admitted(fields), "{fields}");
        }
        assert!(authenticator(None).caller(&asking("X: y"), PEER).is_some());
    }

    #[test]
    fn without_a_password_the_host_must_be_an_ip_or_localhost() {
        let admitted = |host: &str| check_host(&asking(&format!("Host: {host}")), None).is_ok();
        for host in ["127.0.0.1:8711", "[::1]:8711", "localhost:1", "LOCALHOST", "10.1.2.3", "[::1]"] {
            assert!(admitted(host), "{host}");
        }
        for host in ["evil.example:8711", "127.0.0.1.evil.example", "localhost.evil.example", "", "[evil]"] {
            assert!(!admitted(host), "{host}");
        }
        assert!(check_host(&asking("Host: disque.example"), Some(b"x")).is_ok());
    }

    #[test]
    fn commands_come_from_programs_on_this_machine_or_with_the_password() {
        let from = |ip: &str, line: &str, fields: &str, password: Option<&[u8]>| {
            let text = format!("{line} HTTP/1.1\r\nHost: 127.0.0.1:8711\r\n{fields}\r\n");
            let peer = SocketAddr::new(ip.parse().expect("an address"), 5);
            let request = parsed(&text);
            check_program(&request, authenticator(password).caller(&request, peer))
                .map(drop)
                .map_err(|(code, _)| code)
        };
        let json = "Content-Type: application/json\r\n";
        assert_eq!(from("127.0.0.1", "GET /ping", "User-Agent: curl/8\r\n", None), Ok(()));
        assert_eq!(from("::ffff:127.0.0.1", "POST /", json, None), Ok(()));
        assert_eq!(from("10.0.0.1", "GET /ping", "", None), Err(403));
        assert_eq!(from("127.0.0.1", "GET /ping", "X-Forwarded-For: 10.0.0.1\r\n", None), Err(403));
        assert_eq!(from("127.0.0.1", "POST /", "Content-Type: text/plain\r\n", None), Err(403));
        for field in [
            "Origin: null",
            "Referer: http://evil.example/",
            "Sec-Fetch-Site: cross-site",
            "User-Agent: Mozilla/5.0",
        ] {
            assert_eq!(from("127.0.0.1", "GET /ping", &format!("{field}\r\n"), None), Err(403), "{field}");
            assert_eq!(from("127.0.0.1", "POST /", &format!("{json}{field}\r\n"), None), Err(403), "{field}");
        }
        let secret = Some(&b"se:kret"[..]);
        assert_eq!(from("10.0.0.1", "POST /", "Authorization: Bearer se:kret\r\n", secret), Ok(()));
        for field in ["X: y", "Authorization: Bearer no", "Authorization: Basic YW55OnNlOmtyZXQ="] {
            assert_eq!(
                from("127.0.0.1", "POST /", &format!("{json}{field}\r\n"), secret),
                Err(401),
                "{field}"
            );
        }
    }

    #[test]
    fn cross_origin_actions_are_refused() {
        let admitted = |fields: &str| {
            check_same_origin(&asking(&format!("Host: h:1\r\nContent-Type: application/json\r\n{fields}")))
                .is_ok()
        };
        assert!(admitted("X-Disque-Action: pause\r\nOrigin: http://h:1\r\nSec-Fetch-Site: same-origin"));
        assert!(admitted("X-Disque-Action: pause"), "programs need no origin");
        let proxied = "X-Disque-Action: 0123456789abcdef\r\nOrigin: http://proxy.example";
        assert!(admitted(&format!("{proxied}\r\nSec-Fetch-Site: same-origin")));
        assert!(admitted(&format!("{proxied}\r\nCookie: a=b; disque-csrf=0123456789abcdef")));
        assert!(!admitted(&format!("{proxied}\r\nCookie: disque-csrf=fedcba9876543210")));
        assert!(!admitted(&format!(
            "{proxied}\r\nCookie: disque-csrf=0123456789abcdef\r\nSec-Fetch-Site: same-site"
        )));
        for fields in [
            "Origin: http://h:1",
            "X-Disque-Action: pause\r\nOrigin: http://evil.example",
            "X-Disque-Action: pause\r\nOrigin: http://h:2",
            "X-Disque-Action: pause\r\nOrigin: null",
            "X-Disque-Action: pause\r\nSec-Fetch-Site: cross-site",
            "X-Disque-Action: pause\r\nSec-Fetch-Site: same-site",
        ] {
            assert!(!admitted(fields), "{fields}");
        }
        let form = "Host: h\r\nX-Disque-Action: pause\r\nContent-Type: text/plain";
        assert!(check_same_origin(&asking(form)).is_err());
    }
}
