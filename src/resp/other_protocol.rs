//! Detects HTTP and TLS on the client port, to prevent cross-protocol attacks from a web page.
//!
//! A web page can make a browser send nearly any bytes to a local port, but only after an HTTP request line
//! or inside a TLS handshake. A connection that sends either is not a Disque client, and none of its input
//! may run as a command.

/// The first byte of every TLS connection: the record type of a handshake.
pub(super) const TLS_HANDSHAKE: u8 = 0x16;

/// The HTTP methods, none of which is a command. GET counts as HTTP only with a path, because people try that
/// command on any server that speaks the Redis protocol.
const METHODS: [&[u8]; 8] = [b"POST", b"PUT", b"HEAD", b"OPTIONS", b"DELETE", b"PATCH", b"CONNECT", b"TRACE"];

/// Returns whether an inline request is an HTTP request line or header.
pub(super) fn is_http(line: &[u8]) -> bool {
    let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    let Some(first) = words.next() else { return false };
    let names_path = |word: &[u8]| word.starts_with(b"/") || word.starts_with(b"http://");
    let is_method = METHODS.iter().any(|method| first.eq_ignore_ascii_case(method));
    let is_get = first.eq_ignore_ascii_case(b"GET") && words.clone().next().is_some_and(names_path);
    let is_header = first.len() > 1 && first.ends_with(b":");
    is_method || is_get || is_header || words.next_back().is_some_and(|last| last.starts_with(b"HTTP/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http_request_lines_and_headers_are_distinguished_from_commands() {
        for line in [
            "POST / HTTP/1.1\r",
            "post /",
            "GET / HTTP/1.1",
            "get /ADDJOB",
            "GET http://127.0.0.1/ HTTP/1.1",
            "OPTIONS * HTTP/1.1",
            "ADDJOB / HTTP/1.1",
            "Host: 127.0.0.1:7711",
            "Content-Length: 12",
            "PRI * HTTP/2.0",
        ] {
            assert!(is_http(line.as_bytes()), "{line}");
        }
        for line in
            ["PING", "GET", "GET q", "ADDJOB q /path 0", "ADDJOB q Host: 0", "", "  ", ":", "GETJOB FROM /"]
        {
            assert!(!is_http(line.as_bytes()), "{line}");
        }
    }
}
