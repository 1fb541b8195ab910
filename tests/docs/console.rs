//! What the manual shows at a shell's prompt, blocks of the language `console`, happens.
//!
//! The blocks of a page are one session of bash in a directory of its own, with the programs of this build in its path and
//! `utils` at hand. A line `<!-- server -->` before the first block has a server running on port 7711. Ports are others
//! than on the page; numbers of four digits and more, IDs and the width of blanks may differ. An ID in a command stands for the
//! one that the same earlier command shows in this run. A line `<!-- new session -->` starts another session on the page.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::examples;
use crate::pages::{self, Block, Exchange, Piece};
use crate::support::{Scratch, Server, free_port, lacks};

const PROMPT: &str = "$ ";
/// Ends the output of a command.
const MARK: &str = "--- end of the output of one command ---";
/// How many ports the sessions may use, beginning with 7711.
const PORTS: u16 = 4;

#[test]
fn every_session_of_the_manual_happens_as_shown() {
    if lacks("bash") || lacks("ps") {
        return;
    }
    let mut faults = Vec::new();
    let mut ran = 0;
    let _turn = pages::turn();
    // tests/clients/test_readme.py runs the README, whose blocks include Python.
    for page in pages::all().into_iter().filter(|page| page != "README.md") {
        let mut pieces = pages::pieces(&pages::read(&page));
        for part in pieces.split_mut(|piece| is_line(piece, "<!-- new session -->")) {
            let wants_server = part.iter().any(|piece| is_line(piece, "<!-- server -->"));
            let mut session: Vec<Exchange> =
                blocks(part).flat_map(|block| pages::exchanges(block, PROMPT)).collect();
            if session.is_empty() {
                continue;
            }
            ran += 1;
            faults.extend(play(&mut session, wants_server).map(|why| format!("{page}: {why}")));
            let mut session = session.into_iter();
            for block in blocks(part) {
                let count = pages::exchanges(block, PROMPT).len();
                let lines = session.by_ref().take(count).flat_map(|exchange| {
                    std::iter::once(format!("{PROMPT}{}", exchange.command)).chain(exchange.shown)
                });
                block.lines = lines.collect();
            }
        }
        if pages::updating() {
            pages::write(&page, &pages::text_of(&pieces));
        }
    }
    assert!(ran > 0, "sessions are found");
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

fn is_line(piece: &Piece, wanted: &str) -> bool {
    matches!(piece, Piece::Prose(_, line) if line == wanted)
}

fn blocks(pieces: &mut [Piece]) -> impl Iterator<Item = &mut Block> {
    pieces.iter_mut().filter_map(|piece| match piece {
        Piece::Block(block) if block.language == "console" => Some(block),
        _ => None,
    })
}

/// Runs all commands of a page, and tells what comes out differently.
fn play(session: &mut [Exchange], wants_server: bool) -> Option<String> {
    let dir = Scratch::new();
    let base = free_ports();
    let server = wants_server.then(|| Server::start(&[]));
    let first = server.as_ref().map_or(base, |server| server.port);
    std::os::unix::fs::symlink(pages::path("utils"), dir.path().join("utils"))
        .expect("the directory is ours");
    let commands: Vec<String> =
        commands_with_ids(session).iter().map(|command| ports_of_run(command, first)).collect();
    let output = run(dir.path(), first, wants_server, &commands);
    let end = format!("{MARK}\n");
    let mut outputs = output.split(end.as_str()).map(|text| text.lines().collect::<Vec<_>>());
    for exchange in session {
        let Some(lines) = outputs.next() else {
            return Some(format!("the session ended before {:?}:\n{output}", exchange.command));
        };
        let lines: Vec<String> = lines.iter().map(|line| ports_of_page(line.trim_end(), first)).collect();
        let comparable = |lines: &[String]| lines.iter().map(|line| comparable(line)).collect::<Vec<_>>();
        if pages::fits(&comparable(&exchange.shown), &comparable(&lines)) {
            continue;
        }
        if !pages::updating() {
            return Some(format!("{} says\n{}", exchange.command, lines.join("\n")));
        }
        // Later commands name the IDs that the page has shown.
        let text = lines.join("\n");
        let (of_run, of_page) = (examples::ids(&text), examples::ids(&exchange.shown.join("\n")));
        let text = of_run.iter().zip(&of_page).fold(text, |text, (new, old)| text.replace(new, old));
        exchange.shown = text.lines().map(str::to_owned).collect();
    }
    None
}

/// The commands of a session. Where one names the ID of a job that an earlier one shows, a variable of the shell stands instead.
fn commands_with_ids(session: &[Exchange]) -> Vec<String> {
    let mut known: Vec<String> = Vec::new();
    let mut commands = Vec::new();
    for (at, exchange) in session.iter().enumerate() {
        let mut command = exchange.command.clone();
        for (number, id) in known.iter().enumerate() {
            command = command.replace(id, &format!("$id{number}"));
        }
        let is_needed = |id: &String| session[at + 1..].iter().any(|later| later.command.contains(id));
        for (place, id) in examples::ids(&exchange.shown.join("\n")).into_iter().enumerate() {
            if !id.starts_with("D-") || known.contains(&id) || !is_needed(&id) {
                continue;
            }
            if !command.contains(">shown") {
                command = format!("{{ {command}\n}} >shown 2>&1; cat shown");
            }
            let (number, line) = (known.len(), place + 1);
            let pattern = "D-[0-9a-f]{8}-[A-Za-z0-9+/]{24}-[0-9a-f]{4}";
            command = format!(
                "{command}; id{number}=$(grep -oE '{pattern}' shown | awk '!seen[$0]++' | sed -n {line}p)"
            );
            known.push(id);
        }
        commands.push(command);
    }
    commands
}

/// The output of a session, in which each command is followed by a mark.
fn run(dir: &Path, first: u16, has_server: bool, commands: &[String]) -> String {
    let mut script = String::from("trap 'utils/cluster wipe >/dev/null 2>&1' EXIT\nexec 2>&1\n");
    if has_server {
        // On the page it has the port that needs no mention.
        script += &format!("disque() {{ command disque -p {first} \"$@\"; }}\n");
    }
    for command in commands {
        script += &format!("{command}\necho '{MARK}'\n");
    }
    let programs = Path::new(env!("CARGO_BIN_EXE_disque")).parent().expect("a program is in a directory");
    let path = std::env::var("PATH").expect("there is a path");
    let output = Command::new("bash")
        .args(["-c", &script])
        .current_dir(dir)
        .env("PATH", format!("{}:{path}", programs.display()))
        // There is no build in this folder, so `utils/cluster` must find the programs in PATH.
        .env("CARGO_TARGET_DIR", dir)
        .env_remove("DISQUE_BIN")
        .env("CLUSTER_PORT", first.to_string())
        // The ports above belong to other tests.
        .env("CLUSTER_HTTP_PORT", "0")
        .env("CLUSTER_DIR", dir.join("cluster"))
        // What people see, though this is no terminal.
        .env("FAKETTY", "1")
        .env_remove("DISQUE_PASSWORD")
        .stdin(Stdio::null())
        .output()
        .expect("there is bash");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The first of some free ports in a row, which no other test of this program is given.
fn free_ports() -> u16 {
    loop {
        let first = free_port();
        if (1..PORTS).all(|n| free_port() == first + n) {
            return first;
        }
    }
}

fn ports_of_run(text: &str, first: u16) -> String {
    renumbered(text, 7711, first)
}

fn ports_of_page(text: &str, first: u16) -> String {
    renumbered(text, first, 7711)
}

/// Replaces the ports from one on by those from another on. Only whole words: an ID may contain the same digits.
fn renumbered(text: &str, from: u16, to: u16) -> String {
    let ends_word = |c: char| !c.is_ascii_alphanumeric();
    let renumber = |piece: &str| {
        let word = piece.trim_end_matches(ends_word);
        match (0..PORTS).find(|n| word == (from + n).to_string()) {
            Some(n) => format!("{}{}", to + n, &piece[word.len()..]),
            None => piece.to_owned(),
        }
    };
    text.split_inclusive(ends_word).map(renumber).collect()
}

/// A line without what differs from run to run.
fn comparable(line: &str) -> String {
    let line = examples::ids(line).iter().fold(line.to_owned(), |line, id| line.replace(id, "ID"));
    let is_port = |word: &str| (7711..7711 + PORTS).any(|port| word == port.to_string());
    let mut parts: Vec<String> = Vec::new();
    for word in line.split_whitespace() {
        let core = word.trim_matches(|c: char| !c.is_ascii_digit());
        let is_number = core.len() >= 4 && core.chars().all(|c| c.is_ascii_digit());
        // Behind its port stands the process of a node, which may have any number.
        let is_process = matches!(&parts[..], [first] if is_port(first)) && word.parse::<u32>().is_ok();
        let differs = is_process || (is_number && !is_port(core));
        parts.push(if differs { word.replace(core, "N") } else { word.to_owned() });
    }
    parts.join(" ")
}

#[test]
fn lines_are_compared_without_ids_numbers_and_widths() {
    let id = "D-dcb833cf-8YL1NT17e9+wsA/09NqxscQI-05a1";
    assert_eq!(comparable(&format!("7711   41280  \"{id}\" 3")), "7711 N \"ID\" 3");
    assert_eq!([comparable("7711 399 3"), comparable("7711 7712 3")], ["7711 N 3"; 2]);
    assert_eq!(comparable(&format!("[[\"q\",\"{id}\",\"b c\"]]")), "[[\"q\",\"ID\",\"b c\"]]");
}
