//! A request with its complete body, and the decoding of its path and query.

use hyper::header::HeaderValue;
use hyper::http::request::Parts;
use percent_encoding::percent_decode_str;

use crate::types::{JobId, text};

pub(super) struct Request {
    head: Parts,
    pub(super) method: Method,
    /// Empty for commands, whose body is kept in a buffer that counts against a memory limit (`budget.rs`).
    pub(super) body: Vec<u8>,
}

/// The methods that routes distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    Get,
    Head,
    Post,
    /// PUT, PATCH or DELETE.
    Update,
    Other,
}

impl Request {
    pub(super) fn new(head: Parts) -> Request {
        let method = match head.method.as_str() {
            "GET" => Method::Get,
            "HEAD" => Method::Head,
            "POST" => Method::Post,
            "PUT" | "PATCH" | "DELETE" => Method::Update,
            _ => Method::Other,
        };
        Request { head, method, body: Vec::new() }
    }

    /// The path as it was sent, without the query.
    pub(super) fn path(&self) -> &str {
        self.head.uri.path()
    }

    fn query(&self) -> &str {
        self.head.uri.query().unwrap_or_default()
    }

    /// The first value of a header.
    pub(super) fn header(&self, name: &str) -> Option<&[u8]> {
        self.head.headers.get(name).map(HeaderValue::as_bytes)
    }

    /// All values of a header.
    pub(super) fn headers(&self, name: &str) -> impl Iterator<Item = &[u8]> {
        self.head.headers.get_all(name).iter().map(HeaderValue::as_bytes)
    }

    /// Whether the media type is JSON, with or without parameters such as `charset`.
    pub(super) fn is_json(&self) -> bool {
        self.header("content-type")
            .is_some_and(|kind| kind.to_ascii_lowercase().starts_with(b"application/json"))
    }

    pub(super) fn json_text(&self) -> Result<Vec<u8>, String> {
        json_text(&self.body)
    }

    /// The decoded value of a query parameter.
    pub(super) fn parameter(&self, name: &str) -> Option<Vec<u8>> {
        self.parameters(name).next()
    }

    /// All decoded values of a query parameter.
    pub(super) fn parameters(&self, name: &str) -> impl Iterator<Item = Vec<u8>> {
        self.query().split('&').filter_map(move |pair| {
            let (key, value) = pair.split_once('=')?;
            (key == name).then(|| decode(value))
        })
    }

    /// A query parameter that is a number.
    pub(super) fn number(&self, name: &str) -> Option<usize> {
        std::str::from_utf8(&self.parameter(name)?).ok()?.parse().ok()
    }

    /// Returns the decoded segments of the path. A job ID stays one argument, even if it contains `/`.
    pub(super) fn path_words(&self) -> Vec<Vec<u8>> {
        let segments: Vec<Vec<u8>> = self.path().split('/').skip(1).map(decode).collect();
        let (mut words, mut rest) = (Vec::new(), segments.as_slice());
        while !rest.is_empty() {
            let (word, after) = rest.split_at(segments_of_job_id(rest).unwrap_or(1));
            words.push(word.join(&b'/'));
            rest = after;
        }
        words
    }

    /// The query's names and values in order. `+` is a space, except in a job ID. A name without `=` has no value.
    pub(super) fn query_words(&self) -> impl Iterator<Item = Vec<u8>> {
        // Upstash's clients may send their password as `_token`, which must not end up in a job or a log.
        let pairs = self.query().split('&').filter(|pair| !pair.is_empty() && !pair.starts_with("_token="));
        pairs.flat_map(|pair| pair.splitn(2, '=')).map(|word| {
            Some(decode(word))
                .filter(|id| JobId::parse(id).is_ok())
                .unwrap_or_else(|| decode(&word.replace('+', " ")))
        })
    }
}

/// Converts a body to UTF-8 without a byte order mark. Windows tools often write such a mark, or UTF-16.
pub(super) fn json_text(body: &[u8]) -> Result<Vec<u8>, String> {
    text::decode(body).map_err(|error| format!("ERR cannot read the body: {error}"))
}

fn decode(text: &str) -> Vec<u8> {
    percent_decode_str(text).collect()
}

/// How many of the first segments form a job ID.
fn segments_of_job_id(segments: &[Vec<u8>]) -> Option<usize> {
    // Find the segment with which the joined text reaches the length of an ID. Each segment counts with a `/`.
    let mut len = 0;
    let last = segments.iter().position(|segment| {
        len += segment.len() + 1;
        len > JobId::TEXT_LEN
    })?;
    JobId::parse(&segments[..=last].join(&b'/')).is_ok().then_some(last + 1)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// The request with this head.
    pub(in crate::net::http) fn parsed(text: &str) -> Request {
        let mut lines = text.lines();
        let first: Vec<&str> = lines.next().expect("a request line").split(' ').collect();
        let mut request = hyper::Request::builder().method(first[0]).uri(first[1]);
        for (name, value) in lines.filter_map(|line| line.split_once(": ")) {
            request = request.header(name, value);
        }
        Request::new(request.body(()).expect("a valid head").into_parts().0)
    }

    #[test]
    fn parameters_are_decoded() {
        let request = parsed("GET /api/queue?name=a%20b%ff&jobs=3 HTTP/1.1\r\nHost: h\r\n\r\n");
        assert_eq!((request.method, request.path()), (Method::Get, "/api/queue"));
        assert_eq!(request.parameter("name").as_deref(), Some(b"a b\xff".as_slice()));
        assert_eq!(
            (request.number("jobs"), request.number("name"), request.number("none")),
            (Some(3), None, None)
        );
    }

    #[test]
    fn job_ids_keep_their_slashes_and_pluses() {
        for id in ["D-d4b00577-/CslPUWL//Hs4w7+n7XFOoD/-05a1", "D-d4b00577-BCslPUWLwDHs4w7On7XFOoD4-05a1"] {
            let half_encoded = id.replacen('/', "%2F", 1);
            let request = parsed(&format!("GET /nack/{id}/{half_encoded}/a/b?{id}&c+d HTTP/1.1\r\n"));
            assert_eq!(request.path_words(), ["nack", id, id, "a", "b"].map(str::as_bytes));
            assert_eq!(request.query_words().collect::<Vec<_>>(), [id, "c d"].map(str::as_bytes));
        }
        let words =
            parsed("GET /addjob/D-d4b00577-a/not-an-id-but-just-as-long!/0 HTTP/1.1\r\n").path_words();
        assert_eq!(words.len(), 4);
    }
}
