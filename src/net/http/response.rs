//! Responses, with the security headers that all of them carry.

use bytes::Bytes;

use crate::net::connections::Deliveries;

const SECURITY_HEADERS: [(&str, &str); 6] = [
    ("cache-control", "no-store"),
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-resource-policy", "same-origin"),
    ("x-frame-options", "DENY"),
];

pub(super) struct Response {
    code: u16,
    body: Bytes,
    headers: Vec<(&'static str, &'static str)>,
    /// The jobs that the body delivers. They return to their queues if the response is dropped before it is sent.
    jobs: Option<Box<Deliveries>>,
}

impl Response {
    pub(super) fn new(code: u16, content_type: &'static str, body: impl Into<Bytes>) -> Response {
        Response { code, body: body.into(), headers: vec![("content-type", content_type)], jobs: None }
    }

    pub(super) fn text(code: u16, text: impl Into<String>) -> Response {
        Response::new(code, "text/plain; charset=utf-8", text.into())
    }

    pub(super) fn json(value: &serde_json::Value) -> Response {
        Response::new(200, "application/json", value.to_string())
    }

    pub(super) fn unavailable(text: impl Into<String>) -> Response {
        Response::text(503, text)
    }

    /// Adds a header.
    pub(super) fn with(mut self, name: &'static str, value: &'static str) -> Response {
        self.headers.push((name, value));
        self
    }

    pub(super) fn with_code(self, code: u16) -> Response {
        Response { code, ..self }
    }

    pub(super) fn with_jobs(self, jobs: Option<Deliveries>) -> Response {
        Response { jobs: jobs.map(Box::new), ..self }
    }

    pub(super) fn code(&self) -> u16 {
        self.code
    }

    pub(super) fn into_hyper(self) -> hyper::Response<(Bytes, Option<Deliveries>)> {
        let headers = self.headers.into_iter().chain(SECURITY_HEADERS);
        let response = hyper::Response::builder().status(self.code);
        let response = headers.fold(response, |response, (name, value)| response.header(name, value));
        response
            .body((self.body, self.jobs.map(|jobs| *jobs)))
            .expect("status codes and headers are constants")
    }
}
