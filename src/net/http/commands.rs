//! Commands over HTTP, in the format of Upstash's REST API: a JSON array at `/`, an array of them at `/pipeline` or
//! `/multi-exec`, or one command as a path.
//!
//! The commands run in a session, which is kept between the requests of one HTTP connection (`session.rs`).

use std::borrow::Cow;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::task::Poll;

use serde_json::json;
use serde_json::value::RawValue;

use super::budget::Buffer;
use super::caller::Caller;
use super::connection::Connection;
use super::replies::{Encoding, Replies};
use super::request::{Method, Request, json_text};
use super::response::Response;
use super::session::{self, Failure, OnClose, Session};
use super::{App, access};
use crate::acl::Form;
use crate::command;
use crate::resp::{Reply, encode_request, write};
use crate::types::limits::MAX_ARGS;

/// The most commands in one request.
const MAX_COMMANDS: usize = 10_000;

/// The header with which clients ask for base64 strings, so that JSON can carry any bytes.
const ENCODING_HEADER: &str = "upstash-encoding";

/// Commands that change the state of a connection, which a proxy may share between clients.
const REFUSED: [&str; 13] = [
    "monitor",
    "quit",
    "reset",
    "auth",
    "multi",
    "exec",
    "discard",
    "watch",
    "unwatch",
    "subscribe",
    "psubscribe",
    "unsubscribe",
    "punsubscribe",
];

const USAGE: &str = "ERR the body is a command as a list, such as [\"ADDJOB\",\"emails\",\"hello\",\"0\"]; \
                     for /pipeline and /multi-exec a list of such lists";

pub(super) const NO_ROOM: &str =
    "ERR this request has not run: it exceeds the memory that is left for HTTP commands (maxmemory-clients)";

/// The most bytes of RESP framing for one argument.
const FRAMING_BYTES: usize = 16;

type Word<'a> = Cow<'a, [u8]>;

/// The commands of a request. Each is encoded as RESP as soon as it is parsed, because a list of parsed arguments needs
/// many times more memory.
struct Commands {
    encoded: Buffer,
    count: usize,
    /// Whether some command is GETJOB.
    fetches_jobs: bool,
    /// Whether some command is not allowed with the request's HTTP method.
    is_unsafe: bool,
}

/// How a request encodes its commands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    /// One command in the path and the query, such as `/qlen/emails`.
    Path,
    /// One command as a JSON array.
    Single,
    /// A JSON array of commands.
    Pipeline,
    /// A JSON array of commands that run between MULTI and EXEC.
    Transaction,
}

impl Format {
    fn of(request: &Request) -> Format {
        match request.path() {
            "/" => Format::Single,
            "/pipeline" => Format::Pipeline,
            "/multi-exec" => Format::Transaction,
            _ => Format::Path,
        }
    }
}

/// Whether the request carries commands, rather than asking for another route.
pub(super) fn is_command(request: &Request) -> bool {
    match Format::of(request) {
        Format::Path => {
            command::lookup(request.path().split('/').nth(1).unwrap_or_default().as_bytes()).is_some()
        }
        _ => request.method == Method::Post,
    }
}

/// The caller, if it may run commands.
pub(super) fn authenticate(
    request: &Request,
    peer: SocketAddr,
    app: &App,
) -> Result<Caller, (u16, &'static str)> {
    let caller = access::check_program(request, app.caller(request, peer))?;
    // A `nopass` user passes that check with any token.
    if app.shared.authenticator.read().shuts_out(&caller) {
        return Err((403, access::NEEDS_PASSWORD));
    }
    Ok(caller)
}

/// Runs the request's commands. `None` if the client has left.
pub(super) async fn respond(
    request: &Request,
    mut body: Buffer,
    connection: &Connection,
    app: &App,
) -> Option<Response> {
    let settings = app.settings();
    let caller = match authenticate(request, connection.peer, app) {
        Ok(caller) => caller,
        Err((code, why)) => return Some(error(code, why)),
    };
    let Some(_running) = app.connections.begin_command(settings.max_commands) else {
        return Some(error(503, "ERR max number of clients reached").with("connection", "close"));
    };
    let commands = match parse(request, &body.take(), app.buffer()) {
        Ok(commands) => commands,
        Err(why) => return Some(error(if why == NO_ROOM { 503 } else { 400 }, &why)),
    };
    if commands.is_unsafe {
        return Some(error(405, "ERR send this command by GET or POST").with("allow", "GET, POST"));
    }
    let kept = connection.session.take().filter(|kept| kept.is_usable_by(&caller, settings.client_timeout));
    let mut session = match kept {
        Some(session) => session,
        None => match Session::open(&caller, app).await {
            Ok(session) => session,
            Err((code, why)) => return Some(error(code, &why)),
        },
    };
    let replies = match Format::of(request) {
        Format::Transaction => run_transaction(&mut session, &commands, app).await,
        _ => {
            let on_close = if commands.fetches_jobs { OnClose::WithdrawNow } else { OnClose::WithdrawSoon };
            session.run(commands.encoded.as_ref(), commands.count, on_close(&connection.socket), app).await
        }
    };
    // Free their share of the memory budget before the response is built.
    drop(commands);
    // Checks, when awaited and without waiting, whether the client has closed its side.
    let has_left = poll_fn(|context| Poll::Ready(connection.socket.poll_closed(context).is_ready()));
    // After a failure the session is dropped, which ends its transaction and returns its jobs.
    let response = match replies.and_then(|replies| results(request, replies)) {
        Ok(response) => response,
        Err(failure) if failure == session::closed() && has_left.await => return None,
        Err((code, why)) => return Some(error(code, &why)),
    };
    let jobs = session.deliveries.take();
    connection.session.set(Some(session));
    // If the client has left, dropping `jobs` returns them to their queues.
    if jobs.is_some() && has_left.await { None } else { Some(response.with_jobs(jobs)) }
}

/// Runs the commands between MULTI and EXEC, and returns the reply to EXEC. If one is refused when it is queued, none runs.
async fn run_transaction(session: &mut Session, commands: &Commands, app: &App) -> Result<Buffer, Failure> {
    let refusal = |text: &[u8]| (400, String::from_utf8_lossy(text).into_owned());
    // MULTI goes first and alone: if it is refused, the commands would run one by one.
    if let Reply::Error(text) = session.ask(&["MULTI"], app).await? {
        return Err(refusal(&text));
    }
    let queued = session.run(commands.encoded.as_ref(), commands.count, OnClose::Finish, app).await?;
    let mut replies = Replies(queued.as_ref());
    if let Some((_, text)) = std::iter::from_fn(|| replies.line()).find(|(kind, _)| *kind == b'-') {
        return Err(refusal(text));
    }
    let reply = session.run(&encode_request(&["EXEC"]), 1, OnClose::Finish, app).await?;
    match Replies(reply.as_ref()).error() {
        Some(text) => Err(refusal(text)),
        None => Ok(reply),
    }
}

/// Converts the RESP replies in `buffer` to a JSON response, reusing the buffer.
fn results(request: &Request, mut buffer: Buffer) -> Result<Response, Failure> {
    let in_base64 = request.header(ENCODING_HEADER).is_some_and(|name| name.eq_ignore_ascii_case(b"base64"));
    let encoding = if in_base64 { Encoding::Base64 } else { Encoding::Text };
    let encoded = buffer.take();
    let mut replies = Replies(&encoded);
    let (code, written) = match Format::of(request) {
        Format::Path | Format::Single => {
            (if replies.error().is_some() { 400 } else { 200 }, replies.write_result(encoding, &mut buffer))
        }
        Format::Pipeline => (200, replies.write_list(encoding, &mut buffer)),
        Format::Transaction => {
            // Skip the header of the EXEC reply's array.
            replies.line();
            (200, replies.write_list(encoding, &mut buffer))
        }
    };
    written.map_err(|_| session::too_large())?;
    Ok(Response::new(code, "application/json", buffer.into_bytes()))
}

/// Whether a command may be sent with this method. Proxies and link checkers send HEAD and OPTIONS on their own, so
/// these methods allow only read commands.
fn may_carry(method: Method, words: &[Word<'_>]) -> bool {
    match method {
        Method::Get | Method::Post | Method::Update => true,
        Method::Head | Method::Other => command::lookup(&words[0])
            .is_some_and(|spec| Form::of_request(spec, words.iter().map(AsRef::as_ref)).is_in("read")),
    }
}

pub(super) fn error(code: u16, why: &str) -> Response {
    Response::json(&json!({ "error": why })).with_code(code)
}

/// Parses the request's commands, and encodes them as RESP into `encoded`.
fn parse(request: &Request, body: &[u8], encoded: Buffer) -> Result<Commands, String> {
    let format = Format::of(request);
    let mut commands = Commands { encoded, count: 0, fetches_jobs: false, is_unsafe: false };
    if format == Format::Path {
        let path = request.path_words().into_iter().map(Word::from);
        let body = (!body.is_empty()).then(|| Word::from(body));
        let words: Vec<Word<'_>> = path.chain(body).chain(request.query_words().map(Word::from)).collect();
        return commands.push(request.method, &words).map(|()| commands);
    }
    if request.query_words().next().is_some() {
        return Err("ERR a command in the body takes no query; put all arguments into the list".into());
    }
    let text = json_text(body)?;
    let body: &RawValue = serde_json::from_slice(&text).map_err(|error| syntax_error(&text, error))?;
    let mut push = |list: &RawValue| {
        let words: Option<Vec<Word<'_>>> = elements(list).take(MAX_ARGS + 1).map(word).collect();
        commands.push(request.method, &words.ok_or(USAGE)?)
    };
    if format == Format::Single {
        push(body)?;
    } else {
        elements(body).try_for_each(push)?;
    }
    if commands.count == 0 { Err(USAGE.into()) } else { Ok(commands) }
}

impl Commands {
    fn push(&mut self, method: Method, words: &[Word<'_>]) -> Result<(), String> {
        let name = words.first().ok_or(USAGE)?;
        if words.len() > MAX_ARGS {
            return Err(format!("ERR a command has at most {MAX_ARGS} arguments"));
        }
        if self.count == MAX_COMMANDS {
            return Err("ERR a request has at most 10000 commands; send the others with another one".into());
        }
        if needs_connection(words) {
            return Err(
                "ERR this command is about the connection, and over HTTP there is none; use the port for clients"
                    .into(),
            );
        }
        self.count += 1;
        self.fetches_jobs |= name.eq_ignore_ascii_case(b"getjob");
        self.is_unsafe |= !may_carry(method, words);
        write::array(self.encoded.reserve(FRAMING_BYTES).map_err(|_| NO_ROOM)?, words.len());
        for word in words {
            write::bulk(self.encoded.reserve(FRAMING_BYTES + word.len()).map_err(|_| NO_ROOM)?, word);
        }
        Ok(())
    }
}

/// Returns the error text for invalid JSON. A small body is parsed again in full, which gives better messages, such as
/// for a trailing comma. For a large body the parsed tree would need too much memory.
fn syntax_error(text: &[u8], error: serde_json::Error) -> String {
    const MAX_PARSED: usize = 64 * 1024;
    let better = (text.len() <= MAX_PARSED).then(|| serde_json::from_slice::<serde_json::Value>(text).err());
    format!("ERR the body is not valid JSON: {}", better.flatten().unwrap_or(error))
}

/// Iterates over the elements of a JSON array, parsing one at a time. Yields nothing for other JSON values.
fn elements(list: &RawValue) -> impl Iterator<Item = &RawValue> {
    let mut rest = list.get().strip_prefix('[');
    std::iter::from_fn(move || {
        let mut values = serde_json::Deserializer::from_str(rest?).into_iter();
        let element = values.next()?.ok()?;
        rest = rest?[values.byte_offset()..].trim_start().strip_prefix(',');
        Some(element)
    })
}

/// Whether a command changes the state of its connection, and so is refused over HTTP.
fn needs_connection(words: &[Word<'_>]) -> bool {
    let is = |at: usize, word: &str| {
        words.get(at).is_some_and(|given| given.eq_ignore_ascii_case(word.as_bytes()))
    };
    REFUSED.iter().any(|name| is(0, name))
        || (is(0, "hello") && words.len() > 1)
        || (is(0, "client") && is(1, "reply"))
}

/// Converts a JSON string, number or boolean to a command argument. A number keeps all its digits.
fn word(value: &RawValue) -> Option<Word<'_>> {
    match value.get().as_bytes() {
        [b'"', text @ .., b'"'] if !text.contains(&b'\\') => Some(text.into()),
        [b'"', ..] => serde_json::from_str::<String>(value.get()).ok().map(|text| text.into_bytes().into()),
        b"null" | [b'[' | b'{', ..] => None,
        literal => Some(literal.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::request::tests::parsed;
    use super::*;

    fn read(path: &str, body: &str) -> Result<Vec<u8>, String> {
        let request = parsed(&format!("POST {path} HTTP/1.1\r\nHost: h\r\n\r\n"));
        let buffer = super::super::budget::Budget::default().buffer(usize::MAX);
        parse(&request, body.as_bytes(), buffer).map(|mut commands| commands.encoded.take())
    }

    #[test]
    fn commands_come_as_lists_or_as_a_path() {
        let add = encode_request(&["ADDJOB", "emails", "a b/c", "0"]);
        assert_eq!(read("/", r#"["ADDJOB","emails","a b/c",0]"#), Ok(add.clone()));
        assert_eq!(read("/ADDJOB/emails/a%20b%2Fc/0", ""), Ok(add.clone()));
        assert_eq!(
            read("/pipeline", r#"[["ADDJOB","emails","a b/c","0"],["PING"]]"#),
            Ok([add, encode_request(&["PING"])].concat())
        );
        let spaced = read("/pipeline", " [ [ \"a,]\" ,1e3\n, true,-0] ,[2] ] ");
        assert_eq!(
            spaced,
            Ok([encode_request(&["a,]", "1e3", "true", "-0"]), encode_request(&["2"])].concat())
        );
        for (path, body) in [
            ("/", ""),
            ("/", "[]"),
            ("/", "{}"),
            ("/", r#"["PING",null]"#),
            ("/", r#"[["PING"]]"#),
            ("/pipeline", "[]"),
            ("/pipeline", r#"["PING"]"#),
        ] {
            assert!(read(path, body).is_err_and(|why| why.starts_with("ERR the body is")), "{path} {body}");
        }
    }

    #[test]
    fn commands_about_the_connection_are_refused() {
        for body in [
            r#"["monitor"]"#,
            r#"["subscribe","a"]"#,
            r#"["MULTI"]"#,
            r#"["HELLO","3"]"#,
            r#"["client","Reply","off"]"#,
        ] {
            assert!(read("/", body).is_err_and(|why| why.contains("about the connection")), "{body}");
        }
        assert!(read("/", r#"["HELLO"]"#).is_ok() && read("/", r#"["CLIENT","LIST"]"#).is_ok());
    }

    #[test]
    fn command_paths_are_distinguished_from_other_routes() {
        let meant = |line: &str| is_command(&parsed(&format!("{line} HTTP/1.1\r\nHost: h\r\n\r\n")));
        assert!(
            meant("POST /") && meant("POST /pipeline") && meant("GET /addjob/q/b/0") && meant("GET /Ping")
        );
        assert!(
            !meant("GET /") && !meant("GET /metrics") && !meant("GET /api/queue") && !meant("GET /page.js")
        );
    }
}
