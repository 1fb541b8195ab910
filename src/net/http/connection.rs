//! Serves one connection with hyper: timeouts, body limits, and dispatch to commands or routes.
//!
//! When connections run out, `accept.rs` closes the one that has been *idle* longest. A connection is idle while it
//! waits for its client, and *busy* while it waits for the server. Its `Slot` records which. A `Session` is the
//! internal client connection in which its commands run.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::poll_fn;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::accept::Slot;
use super::budget::Buffer;
use super::call::Call;
use super::dashboard::searches;
use super::request::Request;
use super::response::Response;
use super::session::Session;
use super::socket::{Io, READ_TIMEOUT, Socket};
use super::{commands, health, routes};
use crate::net::connections::Deliveries;
use crate::net::security::HttpDenial;

/// The size limit for a request's head. It is generous because single sign-on proxies add cookies and tokens of several
/// kilobytes each, and headers about the user.
const MAX_HEAD_BYTES: usize = 64 * 1024;
const MAX_HEADERS: usize = 100;
const MAX_LOGGED_PATH: usize = 100;
/// The body limit for all requests but the commands and the forms of authenticated callers.
const MAX_SMALL_BODY: usize = 16 * 1024;
/// A form of the dashboard has a text of up to 128 KiB, and JSON may take six bytes for each of its bytes.
const MAX_FORM_BODY: usize = 1024 * 1024;
const MAX_COMMAND_BODY: usize = 64 * 1024 * 1024;
/// Each byte of a body extends its deadline by this much, so a large upload needs about 100 kB/s.
const TIME_PER_BODY_BYTE: Duration = Duration::from_micros(10);
/// Slows down password guessing. The connection can be evicted meanwhile, so guessers cannot lock out health checks.
const WRONG_PASSWORD_DELAY: Duration = Duration::from_millis(250);
/// How long input is discarded after the last response. Closing with unread input would reset the connection, and the
/// client might never see why its request was refused.
const LINGER: Duration = Duration::from_secs(2);

pub(super) struct Connection {
    pub(super) socket: Rc<Socket>,
    pub(super) peer: SocketAddr,
    /// Kept between requests that run commands.
    pub(super) session: Cell<Option<Session>>,
    slot: Rc<Slot>,
}

pub(super) async fn serve(stream: TcpStream, peer: SocketAddr, slot: Rc<Slot>) {
    let tls = slot.app.shared.tls.read().clone();
    let socket = match Socket::new(stream, tls).await {
        Ok(socket) => Rc::new(socket),
        Err(error) => return tracing::debug!(%peer, %error, "HTTPS handshake failed"),
    };
    let connection = Rc::new(Connection { socket: Rc::clone(&socket), peer, session: Cell::new(None), slot });
    let service = service_fn(|request| Rc::clone(&connection).respond(request));
    let mut builder = http1::Builder::new();
    // A client may close its side and still read the response. Long polls watch for that themselves.
    builder.half_close(true).title_case_headers(true).header_read_timeout(None);
    builder.max_header_size(MAX_HEAD_BYTES).max_headers(MAX_HEADERS);
    let serving = builder.serve_connection(TokioIo::new(Io(Rc::clone(&socket))), service);
    match until_deadline(&socket, serving).await {
        Some(Ok(())) => {}
        // hyper has sent these responses itself.
        Some(Err(error)) if error.is_parse() => {
            connection.slot.app.count_response(if error.is_parse_too_large() { 431 } else { 400 });
        }
        Some(Err(error)) => return tracing::debug!(%peer, %error, "HTTP connection failed"),
        None => return tracing::debug!(%peer, "HTTP connection timed out"),
    }
    // Close the session now, so that it does not count as a client while the remaining input is discarded.
    connection.session.take();
    let _ = timeout(LINGER, tokio::io::copy(&mut Io(socket), &mut tokio::io::sink())).await;
}

/// Runs `work`, which moves the socket's deadline as it goes. `None` if the deadline passes.
async fn until_deadline<T>(socket: &Socket, work: impl Future<Output = T>) -> Option<T> {
    let (mut work, mut timer) = (pin!(work), pin!(sleep_until(Instant::now())));
    poll_fn(|context| {
        if let Poll::Ready(result) = work.as_mut().poll(context) {
            return Poll::Ready(Some(result));
        }
        let Some(deadline) = socket.deadline() else { return Poll::Pending };
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
        timer.as_mut().poll(context).map(|()| None)
    })
    .await
}

impl Connection {
    /// Handles one request and builds hyper's response. An error closes the connection without a response.
    async fn respond(
        self: Rc<Self>,
        request: hyper::Request<Incoming>,
    ) -> io::Result<hyper::Response<Payload>> {
        self.socket.begin_request();
        let has_credentials = request.headers().contains_key("authorization");
        let response = self.handle(request).await.ok_or(io::ErrorKind::ConnectionAborted)?;
        self.slot.app.count_response(response.code());
        self.slot.set_idle();
        if response.code() == 401 && has_credentials {
            sleep(WRONG_PASSWORD_DELAY).await;
        }
        self.socket.begin_response();
        let socket = Rc::clone(&self.socket);
        Ok(response.into_hyper().map(|(bytes, jobs)| Payload { bytes, jobs, socket }))
    }

    /// Reads the body and dispatches the request. Returns `None` if the client has disconnected.
    async fn handle(&self, request: hyper::Request<Incoming>) -> Option<Response> {
        let app = &self.slot.app;
        let (head, body) = request.into_parts();
        let mut request = Request::new(head);
        // While the node starts, its users may be out of date, so only health checks are answered.
        if !health::is_health_check(&request) {
            // The wait cannot fail, because the sender outlives this connection.
            let _ = app.shared.is_starting.subscribe().wait_for(|is_starting| !is_starting).await;
        }
        // True also if TLS is off.
        let meets_tls_settings = app.shared.tls.read().as_ref().is_none_or(|tls| self.socket.satisfies(tls));
        let settings = app.settings();
        let is_command = settings.commands && commands::is_command(&request);
        let may_send_large_body = meets_tls_settings
            && is_command
            && !body.is_end_stream()
            && commands::authenticate(&request, self.peer, app).is_ok();
        // The connection has been idle since it was accepted or since its last response, and stays so until the body
        // has arrived. Restart that time, so that an authenticated upload is not the next to be evicted.
        if may_send_large_body {
            self.slot.set_idle();
        }
        let is_form = || {
            let may_post = |caller| !app.shared.authenticator.read().shuts_out(&caller);
            meets_tls_settings && settings.dashboard && app.caller(&request, self.peer).is_some_and(may_post)
        };
        let limit = match may_send_large_body {
            true => MAX_COMMAND_BODY,
            false if !is_command && !body.is_end_stream() && is_form() => MAX_FORM_BODY,
            false => MAX_SMALL_BODY,
        };
        let mut body = match read_body(&request, body, limit, app.buffer()).await {
            Ok(body) => body,
            Err(refusal) => return Some(refusal.with("connection", "close")),
        };
        self.slot.set_busy();
        let response = if !meets_tls_settings && !health::is_health_check(&request) {
            Response::text(403, "this needs TLS, and a certificate if tls-auth-clients says so\n")
        } else if is_command {
            commands::respond(&request, body, self, app).await?
        } else {
            request.body = body.take();
            let response = routes::respond(&request, self.peer, app);
            if searches::is_search(&request) {
                searches::while_connected(&self.socket, response).await?
            } else {
                response.await
            }
        };
        if matches!(response.code(), 401 | 403) {
            self.log_denial(&request, response.code());
        }
        Some(response)
    }

    fn log_denial(&self, request: &Request, status: u16) {
        let app = &self.slot.app;
        // Log only the first path segments, because later ones are the arguments of a command. The count includes the
        // empty segment before the leading `/`.
        let segments = if request.path().starts_with("/api/") { 3 } else { 2 };
        let path = request.path().split('/').take(segments).collect::<Vec<_>>().join("/");
        let path = path.chars().take(MAX_LOGGED_PATH).collect();
        let user = app.shared.authenticator.read().claimed_user(request);
        // If the event loop is stalled, the denial is not logged.
        _ = app.event_loop.post(Call::Denied(HttpDenial { status, path, user, peer: self.peer.to_string() }));
    }
}

/// Reads a body of at most `limit` bytes. hyper answers `Expect: 100-continue` only at the first read, so a client that
/// declares too large a body is refused before it sends it.
async fn read_body(
    request: &Request,
    mut body: Incoming,
    limit: usize,
    mut bytes: Buffer,
) -> Result<Buffer, Response> {
    let too_large = || Response::text(413, format!("a body has at most {limit} bytes\n"));
    if request.headers("transfer-encoding").any(|coding| !coding.eq_ignore_ascii_case(b"chunked")) {
        return Err(Response::text(501, "the only supported Transfer-Encoding is chunked\n"));
    }
    if body.size_hint().lower() > limit as u64 {
        return Err(too_large());
    }
    let start = Instant::now();
    loop {
        let deadline = start + READ_TIMEOUT + TIME_PER_BODY_BYTE * bytes.as_ref().len() as u32;
        let frame = poll_fn(|context| Pin::new(&mut body).poll_frame(context));
        let data = match timeout_at(deadline, frame).await {
            Ok(None) => return Ok(bytes),
            Ok(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
            Ok(Some(Err(_))) => return Err(Response::text(400, "the body is incomplete or malformed\n")),
            Err(_) => return Err(Response::text(408, "the body did not arrive in time\n")),
        };
        if bytes.as_ref().len() + data.len() > limit {
            return Err(too_large());
        }
        bytes.write_all(&data).map_err(|_| commands::error(503, commands::NO_ROOM))?;
    }
}

/// A response body. Its jobs return to their queues unless it is written and flushed.
struct Payload {
    bytes: Bytes,
    jobs: Option<Deliveries>,
    socket: Rc<Socket>,
}

impl Body for Payload {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(jobs) = self.jobs.take() {
            self.socket.confirm_on_flush(jobs);
        }
        let bytes = std::mem::take(&mut self.bytes);
        Poll::Ready((!bytes.is_empty()).then(|| Ok(Frame::data(bytes))))
    }

    fn is_end_stream(&self) -> bool {
        self.bytes.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.bytes.len() as u64)
    }
}
