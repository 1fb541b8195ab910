//! The cases of releases, from the repository's history. Editing a case does not free the server from its released form.

use std::process::Command;

use crate::step::Case;
use crate::support::{Scratch, skip_without};

/// The version and commit of each release from 0.2.0 on.
fn releases() -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = include_str!("../releases/list.txt").lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split_once(' ')).skip_while(|(version, _)| *version != "0.2.0")
}

/// The released cases that this tree has changed or removed, except those in `corrected.txt`.
pub fn changed_cases(current: &[Case]) -> Vec<Case> {
    let Some(released) = releases().map(cases_of).collect::<Option<Vec<_>>>() else {
        skip_without("git and the repository's history");
        return Vec::new();
    };
    let is_changed = |case: &Case| current.iter().all(|known| known.text != case.text);
    let mut changed: Vec<Case> = released.into_iter().flatten().filter(is_changed).collect();
    for line in
        include_str!("corrected.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let (name, reason) = line.split_once("]: ").unwrap_or((line, ""));
        assert!(!reason.trim().is_empty(), "corrected.txt gives no reason: {line}");
        let at = changed.iter().position(|case| case.name.strip_suffix(']') == Some(name));
        changed
            .remove(at.unwrap_or_else(|| panic!("corrected.txt names no changed case of a release: {line}")));
    }
    changed
}

fn cases_of((version, commit): (&str, &str)) -> Option<Vec<Case>> {
    let dir = Scratch::new();
    let extracted = Command::new("bash")
        .args(["-c", "set -o pipefail; git archive \"$0\" tests/script/cases | tar -xC \"$1\"", commit])
        .arg(dir.path())
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output();
    extracted.ok().filter(|output| output.status.success())?;
    let cases = crate::cases_in(&dir.path().join("tests/script/cases"));
    Some(cases.into_iter().map(|case| Case { name: format!("{version} {}", case.name), ..case }).collect())
}
