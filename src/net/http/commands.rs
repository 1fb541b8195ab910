//! Commands over HTTP, in the format of Upstash's REST API: a JSON array at `/`, an array of them at `/pipeline` or
//! `/multi-exec`, or one command as a path.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::task::Poll;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::caller::Caller;
use super::connection::Connection;
use super::request::{Method, Request};
use super::response::Response;
use super::session::{self, Deliveries, Failure, OnClose, Session};
use super::{App, Settings, access};
use crate::acl::Form;
use crate::command;
use crate::resp::{Reply, encode_request};

/// The most commands in one request.
const MAX_COMMANDS: usize = 10_000;

/// The header with which clients ask for base64 strings, so that JSON can carry any bytes.
const ENCODING_HEADER: &str = "upstash-encoding";

/// Commands that change the state of a connection, which a proxy may share between clients.
const REFUSED: [&str; 9] =
    ["monitor", "quit", "reset", "auth", "multi", "exec", "discard", "watch", "unwatch"];

type Command = Vec<Vec<u8>>;

/// Where a request has its commands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Path,
    Single,
    Pipeline,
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
    settings: &Settings,
) -> Result<Caller, (u16, &'static str)> {
    access::check_program(request, settings.authenticator.caller(request, peer))
}

/// Runs the request's commands. `None` if the client has left.
pub(super) async fn respond(request: &Request, connection: &Connection, app: &App) -> Option<Response> {
    let settings = app.settings();
    let caller = match authenticate(request, connection.peer, &settings) {
        Ok(caller) => caller,
        Err((code, why)) => return Some(error(code, why)),
    };
    let Some(_running) = app.connections.begin_command(settings.max_commands) else {
        return Some(error(503, "ERR max number of clients reached").with("connection", "close"));
    };
    let commands = match parse(request) {
        Ok(commands) => commands,
        Err(why) => return Some(error(400, &why)),
    };
    if !commands.iter().all(|words| may_carry(request.method, words)) {
        return Some(error(405, "ERR send this command by GET or POST").with("allow", "GET, POST"));
    }
    let kept = connection.session.take().filter(|kept| kept.is_usable_by(&caller, settings.client_timeout));
    let mut session = match kept {
        Some(session) => session,
        None => match Session::open(&caller, &app.event_loop).await {
            Ok(session) => session,
            Err((code, why)) => return Some(error(code, &why)),
        },
    };
    let replies = match Format::of(request) {
        Format::Transaction => run_transaction(&mut session, &commands).await,
        _ => Ok(run_pipeline(&mut session, &commands, connection).await),
    };
    connection.session.set(Some(session));
    let replies = match replies {
        Ok(replies) => replies,
        Err((code, why)) => return Some(error(code, &why)),
    };
    let fetched = commands.iter().zip(&replies).filter(|(words, _)| fetches_jobs(words));
    let jobs = Deliveries::of(fetched.map(|(_, reply)| reply), &app.event_loop);
    let is_complete = replies.len() == commands.len();
    let has_left = poll_fn(|context| Poll::Ready(connection.socket.poll_closed(context).is_ready()));
    if (jobs.is_some() || !is_complete) && has_left.await {
        return None;
    }
    if !is_complete {
        let (code, why) = session::closed();
        return Some(error(code, &why));
    }
    Some(results(request, &replies).with_jobs(jobs))
}

fn fetches_jobs(words: &Command) -> bool {
    words[0].eq_ignore_ascii_case(b"getjob")
}

fn encode(commands: &[Command]) -> Vec<u8> {
    commands.iter().map(|words| encode_request(words)).collect::<Vec<_>>().concat()
}

async fn run_pipeline(session: &mut Session, commands: &[Command], connection: &Connection) -> Vec<Reply> {
    let on_close =
        if commands.iter().any(fetches_jobs) { OnClose::WithdrawNow } else { OnClose::WithdrawSoon };
    session.run(&encode(commands), commands.len(), on_close(&connection.socket)).await
}

/// Runs the commands between MULTI and EXEC. If one of them is refused when it is queued, none runs.
async fn run_transaction(session: &mut Session, commands: &[Command]) -> Result<Vec<Reply>, Failure> {
    let refusal = |text: &[u8]| (400, String::from_utf8_lossy(text).into_owned());
    // MULTI goes first and alone: if it is refused, the commands would run one by one.
    match session.run(&encode_request(&["MULTI"]), 1, OnClose::Finish).await.first() {
        Some(Reply::Error(text)) => return Err(refusal(text)),
        Some(_) => {}
        None => return Err(session::closed()),
    }
    let mut replies = session.run(&encode(commands), commands.len(), OnClose::Finish).await;
    if !replies.iter().any(Reply::is_error) {
        replies = session.run(&encode_request(&["EXEC"]), 1, OnClose::Finish).await;
    }
    let failure = match replies.into_iter().find(|reply| matches!(reply, Reply::Error(_) | Reply::Array(_))) {
        Some(Reply::Array(results)) => return Ok(results),
        Some(Reply::Error(text)) => refusal(&text),
        _ => session::closed(),
    };
    // The session may still be inside MULTI.
    session.shut_down();
    Err(failure)
}

fn results(request: &Request, replies: &[Reply]) -> Response {
    let in_base64 = request.header(ENCODING_HEADER).is_some_and(|name| name.eq_ignore_ascii_case(b"base64"));
    let result = |reply: &Reply| match reply {
        Reply::Error(text) => json!({ "error": String::from_utf8_lossy(text) }),
        reply => Value::Object([("result".to_owned(), value(reply, in_base64))].into_iter().collect()),
    };
    match (Format::of(request), replies) {
        (Format::Path | Format::Single, [reply]) => {
            Response::json(&result(reply)).with_code(if reply.is_error() { 400 } else { 200 })
        }
        _ => Response::json(&replies.iter().map(result).collect()),
    }
}

/// Proxies and link checkers send HEAD and OPTIONS on their own, so these must change nothing.
fn may_carry(method: Method, words: &Command) -> bool {
    match method {
        Method::Get | Method::Post | Method::Update => true,
        Method::Head | Method::Other => command::lookup(&words[0])
            .is_some_and(|spec| Form::of_request(spec, words.iter().map(Vec::as_slice)).is_in("read")),
    }
}

fn error(code: u16, why: &str) -> Response {
    Response::json(&json!({ "error": why })).with_code(code)
}

fn parse(request: &Request) -> Result<Vec<Command>, String> {
    const USAGE: &str = "ERR the body is a command as a list, such as [\"ADDJOB\",\"emails\",\"hello\",\"0\"]; \
                         for /pipeline and /multi-exec a list of such lists";
    let format = Format::of(request);
    let commands: Vec<Command> = if format == Format::Path {
        let body = (!request.body.is_empty()).then(|| request.body.clone());
        vec![request.path_words().into_iter().chain(body).chain(request.query_words()).collect()]
    } else {
        if request.query_words().next().is_some() {
            return Err("ERR a command in the body takes no query; put all arguments into the list".into());
        }
        let text = request.json_text()?;
        let lists: Result<Vec<Vec<&RawValue>>, _> = match format {
            Format::Single => serde_json::from_slice(&text).map(|list| vec![list]),
            _ => serde_json::from_slice(&text),
        };
        let words = |list: Vec<&RawValue>| list.into_iter().map(word).collect::<Option<Command>>();
        let explain = |error: serde_json::Error| match error.is_data() {
            true => USAGE.to_owned(),
            false => format!("ERR the body is not valid JSON: {error}"),
        };
        lists.map_err(explain)?.into_iter().map(words).collect::<Option<_>>().ok_or(USAGE)?
    };
    if commands.is_empty() || commands.iter().any(Vec::is_empty) {
        return Err(USAGE.into());
    }
    if commands.len() > MAX_COMMANDS {
        return Err("ERR a request has at most 10000 commands; send the others with another one".into());
    }
    if commands.iter().any(needs_connection) {
        return Err(
            "ERR this command is about the connection, and over HTTP there is none; use the port for clients"
                .into(),
        );
    }
    Ok(commands)
}

fn needs_connection(words: &Command) -> bool {
    let is = |at: usize, word: &str| {
        words.get(at).is_some_and(|given| given.eq_ignore_ascii_case(word.as_bytes()))
    };
    REFUSED.iter().any(|name| is(0, name))
        || (is(0, "hello") && words.len() > 1)
        || (is(0, "client") && is(1, "reply"))
}

/// A string, number or boolean as an argument. A number keeps its digits, however many there are.
fn word(value: &RawValue) -> Option<Vec<u8>> {
    match value.get().as_bytes() {
        [b'"', ..] => serde_json::from_str::<String>(value.get()).ok().map(String::into_bytes),
        b"null" | [b'[' | b'{', ..] => None,
        literal => Some(literal.to_vec()),
    }
}

fn value(reply: &Reply, in_base64: bool) -> Value {
    let text = |bytes: &[u8]| match in_base64 {
        true => STANDARD.encode(bytes),
        false => String::from_utf8_lossy(bytes).into_owned(),
    };
    let list = |list: &[Reply]| list.iter().map(|reply| value(reply, in_base64)).collect();
    match reply {
        // Clients do not decode this one.
        Reply::Status(bytes) if bytes == b"OK" => "OK".into(),
        Reply::Status(bytes) | Reply::Text(bytes) | Reply::Verbatim(bytes) | Reply::BigNumber(bytes) => {
            text(bytes).into()
        }
        Reply::Error(bytes) => String::from_utf8_lossy(bytes).into(),
        Reply::Integer(number) => (*number).into(),
        Reply::Nil | Reply::NilArray => Value::Null,
        Reply::Boolean(truth) => (*truth).into(),
        Reply::Double(number) => (*number).into(),
        Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => Value::Array(list(items)),
        Reply::Map(pairs) => Value::Array(
            pairs.iter().flat_map(|(name, what)| [name, what]).map(|reply| value(reply, in_base64)).collect(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::request::tests::parsed;
    use super::*;

    fn read(path: &str, body: &str) -> Result<Vec<Command>, String> {
        let mut request = parsed(&format!("POST {path} HTTP/1.1\r\nHost: h\r\n\r\n"));
        request.body = body.as_bytes().to_vec();
        parse(&request)
    }

    fn said(words: &[&str]) -> Command {
        words.iter().map(|word| word.as_bytes().to_vec()).collect()
    }

    #[test]
    fn commands_come_as_lists_or_as_a_path() {
        let add = said(&["ADDJOB", "emails", "a b/c", "0"]);
        assert_eq!(read("/", r#"["ADDJOB","emails","a b/c",0]"#), Ok(vec![add.clone()]));
        assert_eq!(read("/ADDJOB/emails/a%20b%2Fc/0", ""), Ok(vec![add.clone()]));
        assert_eq!(
            read("/pipeline", r#"[["ADDJOB","emails","a b/c","0"],["PING"]]"#),
            Ok(vec![add, said(&["PING"])])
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
        for body in [r#"["monitor"]"#, r#"["MULTI"]"#, r#"["HELLO","3"]"#, r#"["client","Reply","off"]"#] {
            assert!(read("/", body).is_err_and(|why| why.contains("about the connection")), "{body}");
        }
        assert!(read("/", r#"["HELLO"]"#).is_ok() && read("/", r#"["CLIENT","LIST"]"#).is_ok());
    }

    #[test]
    fn bytes_that_are_no_text_come_as_base64_if_that_is_asked_for() {
        let reply = Reply::Array(vec![Reply::Text(b"\xff".to_vec()), Reply::Integer(3), Reply::Nil]);
        assert_eq!(value(&reply, true), json!(["/w==", 3, null]));
        assert_eq!(value(&reply, false), json!(["\u{fffd}", 3, null]));
        assert_eq!(value(&Reply::Status(b"OK".to_vec()), true), json!("OK"));
    }

    #[test]
    fn only_what_names_a_command_is_one() {
        let meant = |line: &str| is_command(&parsed(&format!("{line} HTTP/1.1\r\nHost: h\r\n\r\n")));
        assert!(
            meant("POST /") && meant("POST /pipeline") && meant("GET /addjob/q/b/0") && meant("GET /Ping")
        );
        assert!(
            !meant("GET /") && !meant("GET /metrics") && !meant("GET /api/queue") && !meant("GET /page.js")
        );
    }
}
