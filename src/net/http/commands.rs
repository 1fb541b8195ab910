//! Commands over HTTP, for programs without a client library: `POST /` with a command as a list in JSON, `POST /pipeline` with
//! a list of commands, or the words of one command as a path. Hosted Redis has the same form, and so its clients can be used.
//!
//! Each HTTP connection that runs commands is a client like any other: it has a socket within the process to the event loop,
//! and speaks RESP there. So all commands, the password, limits, statistics and MONITOR are what they are everywhere.

use std::io::{self, Read as _, Write as _};
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::thread;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::access::{self, WRONG_PASSWORD};
use super::caller::Caller;
use super::channel::Channel;
use super::request::{Method, Request};
use super::response::Response;
use super::{Settings, Shared};
use crate::acl::Form;
use crate::command;
use crate::engine::{self, ClientId, Input};
use crate::net::stream::Stream;
use crate::resp::{Reply, decode_reply, encode_request};
use crate::types::{Args, Span};

/// Most bytes of a request's body.
const MAX_BODY: usize = 64 * 1024 * 1024;
/// Most commands of one request.
const MAX_COMMANDS: usize = 10_000;
/// How often it is looked whether the other end still waits.
const STILL_THERE: Duration = Duration::from_millis(200);

/// How long the web page waits for a command that it runs.
const PAGE_WAITS: Duration = Duration::from_secs(70);

/// The header field by which clients ask for strings in base64, so that any bytes can be told in JSON.
const ENCODING_FIELD: &str = "upstash-encoding";

/// Commands that change what a connection is. Here a connection is nobody's for long.
const REFUSED: [&str; 9] =
    ["monitor", "quit", "reset", "auth", "multi", "exec", "discard", "watch", "unwatch"];

type Command = Vec<Vec<u8>>;

/// Whether a request wants a command to be run.
pub(super) fn is_meant(request: &Request) -> bool {
    let name = request.path.split('/').nth(1).unwrap_or_default();
    let is_list = matches!(request.path.as_str(), "/" | "/pipeline") && request.method == Method::Post;
    is_list || command::lookup(name.as_bytes()).is_some()
}

/// How long the body of such a request may be: nothing is kept in memory for strangers.
pub(super) fn max_body(request: &Request, peer: SocketAddr, settings: &Settings) -> Option<usize> {
    let runs = settings.commands && is_meant(request);
    let may = runs && access::check_program(request, settings.door.caller(request, peer)).is_ok();
    may.then_some(MAX_BODY)
}

/// The connection to the event loop of one HTTP connection.
pub(super) struct Line {
    stream: UnixStream,
    /// What was read and is no whole reply yet.
    input: Vec<u8>,
    /// How it has logged in. A proxy may send requests of several users on one connection.
    user: Vec<u8>,
    password: Option<Vec<u8>>,
}

/// What became of a request.
pub(super) struct Answer {
    pub(super) response: Response,
    /// Jobs that it hands over. If it does not arrive, they go back to their queues.
    pub(super) jobs: Vec<Vec<u8>>,
}

/// Runs what is asked for.
pub(super) fn answer(
    request: &Request,
    client: (&Channel, SocketAddr),
    shared: &Shared,
    line: &mut Option<Line>,
) -> Option<Answer> {
    let caller = match access::check_program(request, shared.settings().door.caller(request, client.1)) {
        Ok(caller) => caller,
        Err((code, why)) => {
            if code == 401 && request.header("authorization").is_some() {
                thread::sleep(WRONG_PASSWORD);
            }
            return Some(refuse(code, why));
        }
    };
    let (commands, is_list) = match commands(request) {
        Ok(commands) => commands,
        Err(why) => return Some(refuse(400, why)),
    };
    if !commands.iter().all(|words| may_carry(request.method, words)) {
        let refusal = refuse(405, "ERR send this command by GET or POST");
        return Some(Answer { response: refusal.response.with("Allow", "GET, POST"), ..refusal });
    }
    let replies = match run(&commands, client.0, shared, line, &caller) {
        Ok(replies) => replies,
        Err(NotRun::Refused(response)) => return Some(response),
        Err(NotRun::Gone) => return None,
    };
    let in_base64 = request.header(ENCODING_FIELD).is_some_and(|wish| wish.eq_ignore_ascii_case(b"base64"));
    let told = |reply: &Reply| match reply {
        Reply::Error(text) => json!({ "error": String::from_utf8_lossy(text) }),
        reply => json!({ "result": value(reply, in_base64) }),
    };
    let handed = commands.iter().zip(&replies).filter(|(words, _)| words[0].eq_ignore_ascii_case(b"getjob"));
    let jobs = handed.flat_map(|(_, reply)| jobs_in(reply)).collect();
    let response = match &replies[..] {
        [reply] if !is_list => {
            Response::json(&told(reply)).with_code(if reply.is_error() { 400 } else { 200 })
        }
        replies => Response::json(&replies.iter().map(told).collect()),
    };
    Some(Answer { response, jobs })
}

/// Proxies and link checkers send HEAD and OPTIONS on their own, so these must change nothing.
fn may_carry(method: Method, words: &Command) -> bool {
    match method {
        Method::Get | Method::Post | Method::Update => true,
        Method::Head | Method::Other => command::lookup(&words[0])
            .is_some_and(|spec| Form::of_request(spec, words.iter().map(Vec::as_slice)).is_in("read")),
    }
}

/// The answer did not arrive: the jobs in it go back to their queues. The server does that, since workers may not run ENQUEUE.
pub(super) fn not_reached(mut jobs: Vec<Vec<u8>>, shared: &Shared) {
    if jobs.is_empty() {
        return;
    }
    // If the loop takes no question, the jobs come back after their retry time.
    let _ = shared.ask(move |server| {
        let spans: Vec<Span> = (0..jobs.len() as u32).map(Span::Large).collect();
        let request = engine::Request::Enqueue { ids: Args::new(&spans, &[], &mut jobs).list_from(0) };
        server.step(Input::Request { client: ClientId::NOBODY, request }, u32::MAX);
    });
}

fn refuse(code: u16, why: &str) -> Answer {
    let response = Response::json(&json!({ "error": why })).with_code(code);
    Answer { response, jobs: Vec::new() }
}

/// The commands of a request, and whether they came as a list of commands.
fn commands(request: &Request) -> Result<(Vec<Command>, bool), &'static str> {
    const FORM: &str = "ERR the body is a command as a list, such as [\"ADDJOB\",\"emails\",\"hello\",\"0\"]; \
                        for /pipeline a list of such lists";
    let is_list = request.path == "/pipeline";
    let commands: Vec<Command> = if is_list || request.path == "/" {
        if request.query_words().next().is_some() {
            return Err("ERR a command in the body takes no query; put all arguments into the list");
        }
        let lists: Result<Vec<Vec<&RawValue>>, _> = match is_list {
            true => serde_json::from_slice(&request.body),
            false => serde_json::from_slice(&request.body).map(|list| vec![list]),
        };
        let words = |list: Vec<&RawValue>| list.into_iter().map(word).collect::<Option<Command>>();
        lists.map_err(|_| FORM)?.into_iter().map(words).collect::<Option<_>>().ok_or(FORM)?
    } else {
        let path = request.path.split('/').skip(1).map(|word| percent_decode_str(word).collect());
        let body = (!request.body.is_empty()).then(|| request.body.clone());
        vec![path.chain(body).chain(request.query_words()).collect()]
    };
    if commands.is_empty() || commands.iter().any(Vec::is_empty) {
        return Err(FORM);
    }
    if commands.len() > MAX_COMMANDS {
        return Err("ERR a request has at most 10000 commands; send the others with another one");
    }
    let needs_connection = |words: &Command| {
        let is = |at: usize, word: &str| {
            words.get(at).is_some_and(|given| given.eq_ignore_ascii_case(word.as_bytes()))
        };
        REFUSED.iter().any(|name| is(0, name))
            || (is(0, "hello") && words.len() > 1)
            || (is(0, "client") && is(1, "reply"))
    };
    if commands.iter().any(needs_connection) {
        return Err(
            "ERR this command is about the connection, and over HTTP there is none; use the port for clients",
        );
    }
    Ok((commands, is_list))
}

/// A string, number or truth value as an argument. A number keeps its digits, however many there are.
fn word(value: &RawValue) -> Option<Vec<u8>> {
    match value.get().as_bytes() {
        [b'"', ..] => serde_json::from_str::<String>(value.get()).ok().map(String::into_bytes),
        b"null" | [b'[' | b'{', ..] => None,
        literal => Some(literal.to_vec()),
    }
}

/// Runs one command for the web page, with the rights of its user.
pub(super) fn run_for_page(words: &[Vec<u8>], caller: &Caller, shared: &Shared) -> Result<Reply, Response> {
    let run = || -> Result<Reply, NotRun> {
        let mut line = Line::open(caller, shared)?;
        line.stream.write_all(&encode_request(words))?;
        let until = Instant::now() + PAGE_WAITS;
        loop {
            if let Some(reply) = line.next_reply()? {
                return Ok(reply);
            }
            if !line.read_more()? && Instant::now() > until {
                return Err(NotRun::Gone);
            }
        }
    };
    match run() {
        Ok(Reply::Error(text)) => {
            let code = if text.starts_with(b"NOPERM ") { 403 } else { 400 };
            Err(Response::text(code, String::from_utf8_lossy(&text).into_owned()))
        }
        Ok(reply) => Ok(reply),
        Err(NotRun::Refused(answer)) => Err(answer.response),
        Err(NotRun::Gone) => Err(Response::unavailable("it takes longer than a minute, and goes on\n")),
    }
}

enum NotRun {
    Refused(Answer),
    /// Nobody waits for the answer any more.
    Gone,
}

impl From<io::Error> for NotRun {
    fn from(_: io::Error) -> NotRun {
        NotRun::Refused(refuse(503, "ERR the server has closed the connection; its log says why"))
    }
}

fn run(
    commands: &[Command],
    client: &Channel,
    shared: &Shared,
    line: &mut Option<Line>,
    caller: &Caller,
) -> Result<Vec<Reply>, NotRun> {
    let mut kept = match line
        .take()
        .filter(|line| line.user == caller.user.name() && line.password == caller.password)
    {
        Some(line) => line,
        None => Line::open(caller, shared)?,
    };
    let requests: Vec<u8> = commands.iter().flat_map(|words| encode_request(words)).collect();
    kept.stream.write_all(&requests)?;
    let replies = commands.iter().map(|_| kept.reply(client)).collect::<Result<Vec<_>, _>>()?;
    *line = Some(kept);
    Ok(replies)
}

impl Line {
    fn open(caller: &Caller, shared: &Shared) -> Result<Line, NotRun> {
        let peer = caller.peer;
        let (stream, theirs) = UnixStream::pair()?;
        theirs.set_nonblocking(true)?;
        stream.set_read_timeout(Some(STILL_THERE))?;
        let theirs = mio::net::UnixStream::from_std(theirs);
        let asked = shared.ask(move |server| server.admit(Stream::Unix(theirs), peer.to_string()));
        asked
            .map_err(|_| NotRun::Refused(refuse(503, "ERR the event loop has not answered for 2 seconds")))?;
        let name = caller.user.name();
        let mut line =
            Line { stream, input: Vec::new(), user: name.to_vec(), password: caller.password.clone() };
        let Some(password) = &caller.password else { return Ok(line) };
        line.stream.write_all(&encode_request(&[b"AUTH", name, password]))?;
        loop {
            match line.next_reply()? {
                // Else the commands would run as the default user.
                Some(Reply::Error(text)) => {
                    return Err(NotRun::Refused(refuse(403, &String::from_utf8_lossy(&text))));
                }
                Some(_) => return Ok(line),
                None => _ = line.read_more()?,
            }
        }
    }

    /// Waits for the next reply for as long as the client does.
    fn reply(&mut self, client: &Channel) -> Result<Reply, NotRun> {
        loop {
            if let Some(reply) = self.next_reply()? {
                return Ok(reply);
            }
            if !self.read_more()? && client.is_gone() {
                return Err(NotRun::Gone);
            }
        }
    }

    fn next_reply(&mut self) -> io::Result<Option<Reply>> {
        let found = decode_reply(&self.input).map_err(|_| io::ErrorKind::InvalidData)?;
        Ok(found.map(|(reply, len)| {
            self.input.drain(..len);
            reply
        }))
    }

    /// False if nothing has come for a while.
    fn read_more(&mut self) -> io::Result<bool> {
        let mut piece = [0; 16 * 1024];
        match self.stream.read(&mut piece) {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(len) => {
                self.input.extend_from_slice(&piece[..len]);
                Ok(true)
            }
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                Ok(false)
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(true),
            Err(error) => Err(error),
        }
    }
}

/// The IDs of the jobs in a reply of GETJOB.
fn jobs_in(reply: &Reply) -> Vec<Vec<u8>> {
    let jobs = reply.elements().unwrap_or_default().iter();
    jobs.filter_map(|job| Some(job.elements()?.get(1)?.bytes()?.to_vec())).collect()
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

    fn read(path: &str, body: &str) -> Result<Vec<Command>, &'static str> {
        let mut request = parsed(&format!("POST {path} HTTP/1.1\r\nHost: h\r\n\r\n"));
        request.body = body.as_bytes().to_vec();
        commands(&request).map(|(commands, _)| commands)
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
        let meant = |line: &str| is_meant(&parsed(&format!("{line} HTTP/1.1\r\nHost: h\r\n\r\n")));
        assert!(
            meant("POST /") && meant("POST /pipeline") && meant("GET /addjob/q/b/0") && meant("GET /Ping")
        );
        assert!(
            !meant("GET /") && !meant("GET /metrics") && !meant("GET /api/queue") && !meant("GET /page.js")
        );
    }
}
