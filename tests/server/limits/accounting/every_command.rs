//! A tenant sends every command and option of the table, large and often, over RESP and HTTP, until the node's memory stops
//! growing. The process stays within its limits, and another tenant keeps working.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{Read as _, Write as _};
use std::process::Command;

use disque::command::{COMMANDS, CommandSpec};
use disque::engine::PolicyField;
use disque::resp::Value;

use super::JSON;
use super::forms::{Focus, Form, Shape, Values};
use crate::budget::sample;
use crate::http::endpoints::Http;
use crate::limits::memory_relief::{ids_of, pipeline};
use crate::security::acl::{all_text, is_denied, log_in};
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
/// What a word counts beside its text.
const WORD_BYTES: usize = 24;
/// A form is sent again while a batch makes the node hold so much more.
const GROWTH: u64 = 16_000;
/// The same for the process, which shows what no account has.
const RESIDENT_GROWTH: u64 = 100_000;
/// The forms for which an error is the right reply.
const ALWAYS_REFUSED: &[&str] = &[
    "loadjob data #",
    "auth username #",
    "auth password #",
    "acl HELP",
    "client MAINT_NOTIFICATIONS",
    "cluster INFO argument #",
    // A batch has no key.
    "addjobs DEDUP #",
    "addjobs WINDOW 1h",
    "addjobs REPLACE",
    "addjobs WITHSTATE",
    "qpurge WHERE BODY(x.0) != \"#\"",
    // There is no MULTI before them.
    "exec",
    "discard",
];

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
        let limits = ["--maxmemory", &memory, "--maxmemory-clients", &clients];
        let http = Http::start(&[&limits[..], &["--http-commands", "yes", "--appendonly", "yes"]].concat());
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

    /// Leaves the tenant nothing but a schedule and some jobs. Commands name those that are in flight.
    fn reset(&mut self) {
        let lines = [
            "DEBUG FLUSHALL".into(),
            "QCONF SET a.* tenant-max-bytes 1mb keep-body yes".into(),
            format!("ADDJOBS a.q 0 KEEP 1h BODIES{}", " x".repeat(1200)),
            "CRON SET a.schedule @daily QUEUE a.q BODY x".into(),
            "QCONF SET a.limit cost-rate 4000000000/s".into(),
        ];
        let replies = pipeline(&mut self.operator, lines);
        assert_eq!(replies[..2], [Value::ok(), Value::ok()]);
        self.values.ids = ids_of(&replies[2]);
        self.values.ids.truncate(1100);
        self.over_resp(&[["GETJOB", "WITHTOKEN", "COUNT", "1100", "FROM", "a.q"].map(String::from).into()]);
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
    fn check(&mut self, what: &dyn Display) -> u64 {
        let used = info_number(&mut self.operator, "used_memory");
        assert!(used <= TENANT_MEMORY, "{what}: the tenant holds {used} bytes");
        let peak = status_bytes(&self.http, "VmHWM")
            .saturating_sub(status_bytes(&self.http, "RssFile") + self.empty);
        assert!(peak <= LIMITS * 13 / 10, "{what}: the process took {peak} bytes");
        let id = text(&self.neighbour.run("ADDJOB b.q x 0"));
        assert_eq!(ids_of(&self.neighbour.run("GETJOB NOHANG FROM b.q")), [id.as_str()], "{what}");
        assert_eq!(self.neighbour.run(&format!("ACKJOB {id}")), Value::Int(1));
        used
    }

    /// Repeats `send` until two rounds have let neither the accounts nor the process grow. Returns how much the accounts changed.
    fn until_steady(&mut self, what: &dyn Display, mut send: impl FnMut(&mut Node, usize)) -> u64 {
        let first = self.check(what);
        let (mut used, mut resident, mut quiet) = (first, status_bytes(&self.http, "RssAnon"), 0);
        for round in 0.. {
            send(self, round);
            let (now_used, now_resident) = (self.check(what), status_bytes(&self.http, "RssAnon"));
            let has_grown = now_used >= used + GROWTH || now_resident >= resident + RESIDENT_GROWTH;
            (used, resident) = (now_used, resident.max(now_resident));
            quiet = if has_grown { 0 } else { quiet + 1 };
            if quiet == 2 {
                break;
            }
        }
        assert_eq!(self.operator.run("DEBUG AUDIT"), Value::ok(), "{what}");
        used.abs_diff(first)
    }

    /// Sends batches by both protocols in turn.
    fn flood(&mut self, form: &Form, shape: Shape) -> u64 {
        self.until_steady(&format!("{form}, {shape:?}"), |node, round| {
            let (mut commands, mut bytes) = (Vec::new(), 0);
            while bytes < BATCH_BYTES && commands.len() < form.batch_len() {
                let words = form.words(shape, &mut node.values);
                bytes += words.iter().map(|word| word.len() + WORD_BYTES).sum::<usize>();
                commands.push(words);
            }
            if round % 2 == 0 { _ = node.over_resp(&commands) } else { node.over_http(&commands) }
        })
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
            self.check(&format!("{form}, {shape:?}, blocked"));
            if !is_blocked {
                break;
            }
            parked.push(tenant);
        }
        drop(parked);
        wait_blocked(&mut self.operator, 0);
    }

    /// The first of these forms that the server accepts, or else its error for the first one.
    fn first_valid(&mut self, candidates: &[Form]) -> Result<Form, Value> {
        let mut first_error = None;
        for form in candidates {
            let words = form.words(Shape::Small, &mut self.values);
            match self.over_resp(&[words]) {
                Some(error @ Value::Error(_)) => _ = first_error.get_or_insert(error),
                _ => return Ok(form.clone()),
            }
        }
        Err(first_error.expect("there are candidates"))
    }

    /// A valid form for each subcommand and argument that go together. An argument that is always refused gets one form too.
    ///
    /// Notes in `invalid` the arguments and subcommands that the tenant may use, and for which no form was accepted.
    fn forms(&mut self, spec: &'static CommandSpec, invalid: &mut Vec<String>) -> Vec<Form> {
        let (mut forms, subcommands) = (Vec::new(), subcommands(spec, &mut self.operator));
        let mut unused = subcommands.clone();
        for focus in Focus::all(spec) {
            self.reset();
            let (known, mut is_denied_always) = (forms.len(), true);
            for subcommand in &subcommands {
                let found = self.first_valid(&Form::candidates(spec, subcommand, focus));
                let denied = found.as_ref().is_err_and(is_denied);
                is_denied_always &= denied;
                unused.retain(|other| other != subcommand || (found.is_err() && !denied));
                forms.extend(found);
            }
            if forms.len() == known {
                forms.push(Form::candidates(spec, &subcommands[0], focus).swap_remove(0));
                invalid.extend((!is_denied_always).then(|| forms[known].to_string()));
            }
        }
        invalid.extend(
            unused.iter().filter(|word| !word.is_empty()).map(|word| format!("{} {word}", spec.name)),
        );
        forms
    }

    /// Adds jobs, fails some and finishes others, until the node holds no more.
    fn work(&mut self, setting: &str) {
        let (mut tenant, text) = (log_in(&self.http.server, "a"), "t".repeat(500));
        assert_eq!(tenant.run(&format!("QCONF SET a.* {setting}")), Value::ok());
        let bodies = " x".repeat(200);
        self.until_steady(&setting, |_, round| {
            let options =
                [format!("PRIORITY {round}"), format!("GROUP {round}"), format!("TTL {}", 1000 + round)];
            pipeline(&mut tenant, options.map(|option| format!("ADDJOBS a.q 0 {option} BODIES{bodies}")));
            for end in ["NACK # REASON", "NACK # REASON", "ACKJOB # RESULT"] {
                let ids = ids_of(&tenant.run("GETJOB NOHANG COUNT 50 FROM a.q"));
                if let Some(id) = ids.first() {
                    pipeline(
                        &mut tenant,
                        [
                            format!("{} {text}", end.replace('#', &ids.join(" "))),
                            format!("SHOW {id} HISTORY"),
                        ],
                    );
                }
            }
        });
    }
}

/// The subcommands that the table or the permissions name.
fn subcommands(spec: &CommandSpec, operator: &mut Connection) -> Vec<String> {
    let Some(arg) = spec.arguments().find(|arg| arg.name == "subcommand") else { return vec![String::new()] };
    let words = [arg.summary, spec.summary].into_iter().flat_map(|text| text.split([' ', ',', ';', '.']));
    let is_subcommand = |word: &&str| word.len() > 1 && word.bytes().all(|byte| byte.is_ascii_uppercase());
    let mut words: BTreeSet<String> = words.filter(is_subcommand).map(Into::into).collect();
    let (permissions, prefix) = (all_text(&operator.run("ACL CAT connection")), format!("{}|", spec.name));
    words.extend(permissions.split(' ').filter_map(|name| name.strip_prefix(&prefix)).map(str::to_uppercase));
    if words.is_empty() { vec!["INFO".into()] } else { words.into_iter().collect() }
}

/// Each policy that a tenant may set, with the values that its description names and one of its type.
fn settings() -> Vec<String> {
    let mut settings = Vec::new();
    for field in PolicyField::ALL.iter().filter(|field| !PolicyField::OF_TENANTS.contains(field)) {
        let is_valid = |word: &&str| field.parse(word.as_bytes()).is_ok();
        let is_word = |word: &&str| word.starts_with(char::is_alphabetic) && *word != "default";
        let doc = field.doc().concat();
        let named = doc.split('`').skip(1).step_by(2).filter(is_word).filter(is_valid);
        let typical = ["1h", "1000", "yes", "1ms..2ms", "1000/s", "a.dead"].into_iter().find(is_valid);
        let values: Vec<&str> = match field {
            PolicyField::DeadQueue => vec!["a.dead"],
            PolicyField::Limit => vec!["a.limit"],
            _ => named.chain(typical).collect(),
        };
        assert!(!values.is_empty(), "{} needs a value here", field.name());
        let companion = match field.name() {
            "overflow" => "max-length 5000 ",
            "keep-body" => "keep 1h ",
            name if name.starts_with("dead-") => "max-deliveries 1 ",
            _ => "",
        };
        settings.extend(values.iter().map(|value| format!("{companion}{} {value}", field.name())));
    }
    settings
}

/// Tries every fourth command, so that four tests share the table.
fn try_commands(part: usize) {
    let Some(mut node) = Node::start() else { return skip_without("prlimit") };
    let (mut forms, mut invalid) = (Vec::new(), Vec::new());
    for spec in COMMANDS.iter().skip(part).step_by(4) {
        forms.extend(node.forms(spec, &mut invalid));
    }
    for form in sample(forms) {
        let mut has_changed = true;
        for shape in form.shapes() {
            if has_changed {
                node.reset();
            }
            if form.may_block() && shape != Shape::Small {
                node.park(&form.without_timeout(), shape);
            }
            has_changed = node.flood(&form, shape) >= GROWTH;
        }
    }
    invalid.retain(|form| !ALWAYS_REFUSED.contains(&form.as_str()));
    assert!(invalid.is_empty(), "these need valid values in forms.rs: {invalid:#?}");
}

#[test]
fn memory_stays_bounded_under_every_policy() {
    let Some(mut node) = Node::start() else { return skip_without("prlimit") };
    let settings = settings();
    assert!(settings.iter().any(|setting| setting.ends_with("overflow drop-expiring")));
    for setting in sample(settings) {
        node.reset();
        node.work(&setting);
    }
}

#[test]
fn memory_stays_bounded_under_commands_part_1() {
    try_commands(0);
}

#[test]
fn memory_stays_bounded_under_commands_part_2() {
    try_commands(1);
}

#[test]
fn memory_stays_bounded_under_commands_part_3() {
    try_commands(2);
}

#[test]
fn memory_stays_bounded_under_commands_part_4() {
    try_commands(3);
}
