//! The core does not use the facade in `src/compat`.
//!
//! The facade and every re-export from it are left out of the build of the unit tests. So the compiler refuses core code that uses
//! a released type or method, by whatever path. These tests keep that so.

use std::path::Path;

use crate::modules::sources;

const WITHOUT_UNIT_TESTS: &str = "#[cfg(not(test))]";
const DECLARATION: [&str; 2] = ["#[cfg(all(feature = \"server\", not(test)))]", "mod compat;"];

/// The lines that name the facade or hide from the unit tests, other than those of a guarded re-export.
fn violations(text: &str) -> Vec<&str> {
    let mut lines = text.lines().filter(|line| !line.trim_start().starts_with("//")).peekable();
    let mut wrong = Vec::new();
    while let Some(line) = lines.next() {
        let is_allowed = |next: &&str| {
            (line == WITHOUT_UNIT_TESTS && next.starts_with("pub use crate::compat::"))
                || [line, *next] == DECLARATION
        };
        let names_facade =
            line.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == "compat");
        if lines.next_if(is_allowed).is_none() && (names_facade || line.contains("not(test)")) {
            wrong.push(line);
        }
    }
    wrong
}

#[test]
fn only_guarded_re_exports_pass() {
    assert_eq!(violations("#[cfg(not(test))]\npub use crate::compat::bus::Message;"), [""; 0]);
    for line in [
        "pub use crate::compat::bus::Message;",
        "use crate::{bus, compat};",
        "mod compat;",
        WITHOUT_UNIT_TESTS,
    ] {
        assert_eq!(violations(&format!("{line}\nuse crate::bus::Message;")), [line]);
    }
}

#[test]
fn the_core_compiles_without_the_facade() {
    // `resp` may use only `types`, which the facade does not cover, so it may have code that the unit tests replace.
    let skipped = ["src/compat", "src/resp"].map(|module| Path::new(env!("CARGO_MANIFEST_DIR")).join(module));
    let mut wrong = Vec::new();
    for (path, text) in
        sources("").iter().filter(|(path, _)| !skipped.iter().any(|module| path.starts_with(module)))
    {
        wrong.extend(violations(text).iter().map(|line| format!("{}: {line}", path.display())));
    }
    assert!(wrong.is_empty(), "only guarded re-exports may name the facade:\n{}", wrong.join("\n"));
}
