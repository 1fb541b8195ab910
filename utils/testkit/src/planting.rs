//! Applies mutants: bugs that are kept as changes to the source. Each is applied to a copy of the source, and the simulation
//! must find it.
//!
//! A mutant's file describes the bug, and then lists its changes. Each has a path after `@@`, the present text between `<<<<`
//! and `====`, and its replacement up to `>>>>`. The present text must occur exactly once. No line numbers are used, so a
//! mutant survives most nearby edits. A test checks that all mutants still apply.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::Path;

/// One change of one file.
#[derive(Debug)]
pub struct Change {
    pub path: String,
    pub old: String,
    pub new: String,
}

/// Parses the changes in a mutant's file.
pub fn parse(text: &str) -> Result<Vec<Change>, String> {
    let mut changes = Vec::new();
    for part in text.split("\n@@ ").skip(1) {
        let (path, rest) = part.split_once("\n<<<<\n").ok_or("no <<<< behind a path")?;
        let (old, rest) = rest.split_once("\n====\n").ok_or("no ==== behind <<<<")?;
        let (new, _) = rest.split_once("\n>>>>").ok_or("no >>>> behind ====")?;
        changes.push(Change { path: path.to_owned(), old: old.to_owned(), new: new.to_owned() });
    }
    if changes.is_empty() { Err("nothing is changed".to_owned()) } else { Ok(changes) }
}

/// Returns the text of the file below `root` with the change applied.
pub fn changed(change: &Change, root: &Path) -> Result<String, String> {
    let text = read(&root.join(&change.path))?;
    match text.matches(&change.old).count() {
        1 => Ok(text.replacen(&change.old, &change.new, 1)),
        count => Err(format!("{} has {count} times:\n{}", change.path, change.old)),
    }
}

/// The source of the function that is added to the mutated tree. It returns the active mutant's number from the
/// environment variable `PLANTED`, or 0 for none.
const SWITCH: &str = r#"
pub(crate) fn planted() -> usize {
    static NUMBER: std::sync::LazyLock<usize> =
        std::sync::LazyLock::new(|| std::env::var("PLANTED").map_or(0, |number| number.parse().expect("a number")));
    *NUMBER
}
"#;

/// Applies all mutants in `files` to the tree below `root`. Each is enabled at run time by its number (from 1), so that
/// one build serves all.
///
/// A changed function gets a mutated copy of its body, which runs instead while the mutant is enabled. A change that
/// only widens a visibility always applies.
pub fn plant(files: &[String], root: &Path) -> Result<(), String> {
    // The mutated bodies, by file, start of the original body, and mutant.
    let mut bodies: BTreeMap<String, BTreeMap<(usize, usize), String>> = BTreeMap::new();
    let mut permanent = Vec::new();
    for (number, file) in (1..).zip(files) {
        for change in parse(&read(Path::new(file))?)? {
            changed(&change, root)?;
            let text = read(&root.join(&change.path))?;
            let Some(body) = body_around(&text, &change.old) else {
                permanent.push(change);
                continue;
            };
            let copy = bodies.entry(change.path).or_default().entry((body.start, number));
            let copy = copy.or_insert_with(|| text[body].to_owned());
            *copy = copy.replacen(&change.old, &change.new, 1);
        }
    }
    for (path, bodies) in bodies {
        edit(&root.join(path), |text| insert_bodies(text, bodies))?;
    }
    for change in permanent {
        edit(&root.join(&change.path), |text| *text = text.replacen(&change.old, &change.new, 1))?;
    }
    edit(&root.join("src/lib.rs"), |text| text.push_str(SWITCH))
}

/// Inserts each mutated body at the start of the original one, behind a test of the active mutant's number.
fn insert_bodies(text: &mut String, bodies: BTreeMap<(usize, usize), String>) {
    // Go backwards, so that an insertion does not move the offsets that remain.
    for ((start, number), body) in bodies.into_iter().rev() {
        text.insert_str(start, &format!("\nif crate::planted() == {number} {{ return {{ {body} }}; }}"));
    }
}

/// Returns the range of the body of the function that contains `part`. The source must be formatted by rustfmt.
fn body_around(text: &str, part: &str) -> Option<Range<usize>> {
    let at = text.find(part)?;
    // Try each `fn` before `part`, the nearest first. Its body ends at the first `}` with the same indentation.
    text[..at].rmatch_indices("fn ").find_map(|(keyword, _)| {
        let line = &text[text[..keyword].rfind('\n')? + 1..keyword];
        let indent = &line[..line.len() - line.trim_start().len()];
        let start = keyword + text[keyword..].find("{\n")? + 1;
        let end = start + text[start..].find(&format!("\n{indent}}}"))? + 1;
        (!line.contains("//") && start <= at && at + part.len() <= end).then_some(start..end)
    })
}

fn read(file: &Path) -> Result<String, String> {
    fs::read_to_string(file).map_err(|why| format!("{}: {why}", file.display()))
}

fn edit(file: &Path, change: impl FnOnce(&mut String)) -> Result<(), String> {
    let mut text = read(file)?;
    change(&mut text);
    fs::write(file, text).map_err(|why| format!("{}: {why}", file.display()))
}

/// Whether a change can be switched on and off, or only widens a visibility.
pub fn is_switchable(change: &Change, root: &Path) -> bool {
    change.new == format!("pub(crate) {}", change.old)
        || read(&root.join(&change.path)).is_ok_and(|text| body_around(&text, &change.old).is_some())
}
