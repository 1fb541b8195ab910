//! A tenant sends every command and option of the table, large and often, over RESP and HTTP, until the node's memory stops
//! growing. The process stays within its limits, and another tenant keeps working.

use std::io::{Read as _, Write as _};
use std::process::Command;

use disque::internals::{COMMANDS, CommandSpec, Runs};
use disque::resp::Value;

use super::JSON;
use super::forms::{Form, Shape, Values};
use crate::acl::{is_denied, log_in};
use crate::http::Http;
use crate::memory_relief::{ids_of, pipeline};
use crate::support::{Connection, decode, request, skip_without};
use crate::tools::{info_number, text, wait_blocked, wait_until};

const MAXMEMORY: u64 = 8 << 20;
const CLIENT_MEMORY: u64 = 16 << 20;
/// With the memory for HTTP commands.
const LIMITS: u64 = MAXMEMORY + 3 * CLIENT_MEMORY;
/// What one form may make the node hold for a tenant with a quota of 1 MB.
const TENANT_MEMORY: u64 = 4 << 20;
/// Address space that the allocator reserves for threads, and does not use.
const SPARE_ADDRESSES: u64 = 128 << 20;
/// About how much is sent at once.
const BATCH_BYTES: usize = 200_000;
const BATCH_COMMANDS: usize = 200;
/// A form is sent again while a batch makes the node hold so much more.
const GROWTH: u64 = 16_000;

struct Node {
    http: Http,
    operator: Connection,
    neighbour: Connection,
    values: Values,
    /// Resident bytes at the start, without the pages of the program.
    empty: u64,
}

fn status_bytes(http: &Http, field: &str) -> u64 {
    let status =
        std::fs::read_to_string(format!("/proc/{}/status", http.server.child.id())).expect("it runs");
    let line = status.lines().find_map(|line| line.strip_prefix(field)).expect("the server lives");
    1024 * line.trim_matches([':', ' ', '\t', 'k', 'B']).parse::<u64>().expect("KiB")
}

impl Node {
    /// `None` if the address space cannot be capped.
    fn start() -> Option<Node> {
        let (memory, clients) = (MAXMEMORY.to_string(), CLIENT_MEMORY.to_string());
        let http =
            Http::start(&["--maxmemory", &memory, "--maxmemory-clients", &clients, "--http-commands", "yes"]);
        let mut operator = http.server.connect();
        for user in ["a", "b"] {
            assert_eq!(operator.run(&format!("ACL SETUSER {user} on >secret ~{user}.* +@all")), Value::ok());
        }
        assert_eq!(http.get("/ping").code, 200);
        let cap = status_bytes(&http, "VmSize") + LIMITS * 13 / 10 + SPARE_ADDRESSES;
        let capping = Command::new("prlimit")
            .args([format!("--pid={}", http.server.child.id()), format!("--as={cap}")])
            .status();
        assert!(capping.ok()?.success());
        let (neighbour, empty) = (log_in(&http.server, "b"), status_bytes(&http, "RssAnon"));
        Some(Node { http, operator, neighbour, values: Values { ids: Vec::new(), serial: 0 }, empty })
    }

    /// Leaves the tenant nothing but some jobs, most of them in flight.
    fn reset(&mut self) {
        let lines = [
            "DEBUG FLUSHALL".into(),
            "QCONF SET a.* tenant-max-bytes 1mb".into(),
            format!("ADDJOBS a.q 0 KEEP 1h BODIES{}", " x".repeat(1200)),
        ];
        let replies = pipeline(&mut self.operator, lines);
        assert_eq!(replies[..2], [Value::ok(), Value::ok()]);
        self.values.ids = ids_of(&replies[2]);
        self.over_resp(&[["GETJOB", "COUNT", "1100", "FROM", "a.q"].map(String::from).into()]);
    }

    /// The reply to the first command. Each batch has its own connection, since commands may change or close it.
    fn over_resp(&self, commands: &[Vec<String>]) -> Option<Value> {
        let mut bytes: Vec<u8> = Vec::new();
        commands.iter().for_each(|words| bytes.extend_from_slice(&request(words)));
        bytes.extend_from_slice(&request(&["QUIT"]));
        let mut tenant = log_in(&self.http.server, "a");
        let mut stream = tenant.stream.try_clone().expect("a socket can be shared");
        std::thread::scope(|scope| {
            scope.spawn(move || stream.write_all(&bytes));
            decode(&tenant.rest()).map(|(reply, _)| reply)
        })
    }

    fn over_http(&self, commands: &[Vec<String>]) {
        let list = |words: &Vec<String>| {
            let quoted: Vec<String> = words.iter().map(|word| word.replace('"', "\\\"")).collect();
            format!("[\"{}\"]", quoted.join("\",\""))
        };
        let body = format!("[{}]", commands.iter().map(list).collect::<Vec<_>>().join(","));
        let head = format!(
            "POST /pipeline HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\nContent-Length: {}\r\n\
             Authorization: Bearer a:secret\r\n{JSON}\r\n",
            body.len()
        );
        let (mut stream, mut response) = (self.http.stream(), Vec::new());
        stream.write_all((head + &body).as_bytes()).expect("the server reads");
        stream.read_to_end(&mut response).expect("a response comes");
        // Commands about the connection are refused with 400.
        let code = response.get(9..12).map(String::from_utf8_lossy);
        assert!(matches!(code.as_deref(), Some("200" | "400" | "507")), "{code:?} for {}", commands[0][0]);
    }

    /// Returns the bytes in use.
    fn check(&mut self, form: &Form, shape: Shape) -> u64 {
        let used = info_number(&mut self.operator, "used_memory");
        assert!(used <= TENANT_MEMORY, "{form}, {shape:?}: the tenant holds {used} bytes");
        let peak = status_bytes(&self.http, "VmHWM")
            .saturating_sub(status_bytes(&self.http, "RssFile") + self.empty);
        assert!(peak <= LIMITS * 13 / 10, "{form}, {shape:?}: the process took {peak} bytes");
        let id = text(&self.neighbour.run("ADDJOB b.q x 0"));
        assert_eq!(ids_of(&self.neighbour.run("GETJOB NOHANG FROM b.q")), [id.as_str()], "{form}, {shape:?}");
        assert_eq!(self.neighbour.run(&format!("ACKJOB {id}")), Value::Int(1));
        used
    }

    /// Sends batches by both protocols in turn, until neither makes the node hold more.
    fn flood(&mut self, form: &Form, shape: Shape) -> u64 {
        let first = self.check(form, shape);
        let (mut used, mut quiet) = (first, 0);
        for round in 0.. {
            let (mut commands, mut bytes) = (Vec::new(), 0);
            while bytes < BATCH_BYTES && commands.len() < if form.may_block() { 20 } else { BATCH_COMMANDS } {
                let words = form.words(shape, &mut self.values);
                bytes += words.iter().map(String::len).sum::<usize>();
                commands.push(words);
            }
            if round % 2 == 0 {
                _ = self.over_resp(&commands)
            } else {
                self.over_http(&commands)
            }
            let before = std::mem::replace(&mut used, self.check(form, shape));
            quiet = if used < before + GROWTH { quiet + 1 } else { 0 };
            if quiet == 2 {
                break;
            }
        }
        used.abs_diff(first)
    }

    /// Leaves a command blocked on many connections.
    fn park(&mut self, form: &Form, shape: Shape) {
        let mut parked = Vec::new();
        for _ in 0..40 {
            let mut tenant = log_in(&self.http.server, "a");
            tenant.send(&form.words(shape, &mut self.values));
            tenant.stream.set_nonblocking(true).expect("an option can be set");
            let mut is_blocked = false;
            wait_until("it is blocked or answered", || {
                is_blocked = info_number(&mut self.operator, "blocked_clients") > parked.len() as u64;
                is_blocked || tenant.stream.peek(&mut [0]).is_ok()
            });
            self.check(form, shape);
            if !is_blocked {
                break;
            }
            parked.push(tenant);
        }
        drop(parked);
        wait_blocked(&mut self.operator, 0);
    }

    /// The words that the table or the command's help has for its subcommand.
    fn subcommands(&mut self, spec: &CommandSpec) -> Vec<String> {
        let Some(arg) = spec.arguments().find(|arg| arg.name == "subcommand") else {
            return vec![String::new()];
        };
        let mut words: Vec<String> = arg.summary.split([' ', ',']).map(Into::into).collect();
        if let Value::Array(lines) = self.operator.run(&format!("{} HELP", spec.name)) {
            words.extend(lines.iter().filter_map(|line| text(line).split(' ').next().map(Into::into)));
        }
        words.retain(|word| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_uppercase()));
        words.sort();
        words.dedup();
        if words.is_empty() { vec!["HELP".into()] } else { words }
    }

    /// One form for each subcommand and argument that the tenant may send: a valid one, if one is found.
    fn forms(&mut self, spec: &'static CommandSpec) -> Vec<Form> {
        let (mut forms, mut has_valid) = (Vec::new(), false);
        for subcommand in self.subcommands(spec) {
            let focuses: Vec<_> = spec.arguments().filter(|arg| arg.name != "subcommand").map(Some).collect();
            for focus in if focuses.is_empty() { vec![None] } else { focuses } {
                let candidates = Form::candidates(spec, &subcommand, focus);
                let mut is_allowed = false;
                let valid = candidates.iter().find(|form| {
                    let words = form.words(Shape::Small, &mut self.values);
                    let reply = self.over_resp(&[words]);
                    is_allowed |= !reply.as_ref().is_some_and(is_denied);
                    !matches!(reply, Some(Value::Error(_)))
                });
                has_valid |= valid.is_some() || !is_allowed;
                if valid.is_none() && is_allowed {
                    println!("only invalid forms: {}", candidates[0]);
                }
                forms.extend(valid.or(is_allowed.then(|| &candidates[0])).cloned());
            }
        }
        let needs_valid =
            matches!(spec.runs, Runs::InEngine(_)) && !["loadjob", "cluster", "hello"].contains(&spec.name);
        assert!(has_valid || !needs_valid, "{} needs values for its arguments in forms.rs", spec.name);
        forms
    }
}

/// Tries every fourth command, so that four tests share the table.
fn try_commands(part: usize) {
    let Some(mut node) = Node::start() else { return skip_without("prlimit") };
    for spec in COMMANDS.iter().skip(part).step_by(4) {
        node.reset();
        let mut has_changed = true;
        for form in node.forms(spec) {
            for shape in form.shapes() {
                if has_changed {
                    node.reset();
                }
                if form.may_block() && shape != Shape::Small {
                    node.park(&form.without_timeout(), shape);
                }
                has_changed = node.flood(&form, shape) >= GROWTH;
                assert_eq!(node.operator.run("DEBUG AUDIT"), Value::ok(), "{form}, {shape:?}");
            }
        }
    }
}

#[test]
fn first_quarter() {
    try_commands(0);
}

#[test]
fn second_quarter() {
    try_commands(1);
}

#[test]
fn third_quarter() {
    try_commands(2);
}

#[test]
fn fourth_quarter() {
    try_commands(3);
}
