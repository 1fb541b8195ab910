//! Checks the top-level modules: which may use which, what the pure ones must not use, and how long their files and
//! functions may be.

use std::fs;
use std::path::{Path, PathBuf};

/// The top-level modules, and the modules that each may use; see ARCHITECTURE.md, "Modules".
const MODULES: [(&str, &[&str]); 16] = [
    ("types", &["types"]),
    ("resp", &["types", "resp"]),
    ("tunnel", &["tunnel"]),
    ("bus", &["types", "bus"]),
    ("aof", &["types", "aof"]),
    ("disk", &["types", "aof", "disk"]),
    ("check", &["types", "aof", "disk", "bus", "config", "check"]),
    ("engine", &["types", "bus", "aof", "engine"]),
    ("command", &["types", "resp", "engine", "command"]),
    ("acl", &["types", "engine", "command", "acl"]),
    ("config", &["types", "resp", "engine", "config"]),
    ("admin", &["types", "resp", "admin"]),
    (
        "net",
        &[
            "types", "resp", "bus", "aof", "disk", "engine", "command", "acl", "config", "admin", "tunnel",
            "net",
        ],
    ),
    ("client", &["types", "resp", "client"]),
    ("cli", &["types", "resp", "client", "cli"]),
    ("benchmark", &["types", "resp", "tunnel", "client", "benchmark"]),
];

/// The modules whose results depend only on their arguments. They must use nothing in [`IMPURE`].
const PURE: [&str; 8] = ["acl", "types", "resp", "bus", "aof", "engine", "command", "admin"];
const IMPURE: [&str; 10] = [
    "Instant::now",
    "SystemTime",
    "std::fs",
    "std::thread",
    "std::env",
    "std::net::Tcp",
    "rand::rng()",
    "SysRng",
    "collections::HashMap",
    "collections::HashSet",
];

const MAX_FILE_LINES: usize = 600;

/// Returns the path and text of every Rust file below `src/{module}`.
pub(crate) fn sources(module: &str) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    let mut dirs = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(module)];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(&dir).expect("the module exists") {
            let path = entry.expect("the module can be read").path();
            if path.is_dir() {
                dirs.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = fs::read_to_string(&path).expect("sources are text");
                found.push((path, text));
            }
        }
    }
    assert!(!found.is_empty(), "{module} has sources");
    found
}

/// The part of a file that is not tests, without comments.
pub(crate) fn code(path: &Path, text: &str) -> Vec<String> {
    if path.components().any(|part| part.as_os_str() == "tests") || path.ends_with("testing.rs") {
        return Vec::new();
    }
    if path.file_stem().is_some_and(|stem| stem.to_string_lossy().ends_with("tests")) {
        return Vec::new();
    }
    let (mut lines, mut code) = (text.lines(), Vec::new());
    while let Some(line) = lines.next() {
        if line == "#[cfg(test)]" || line.starts_with("#[cfg(all(test,") {
            // Skips one item. After `cargo fmt`, it ends on the first unindented line that ends with `;` or `}`.
            lines.find(|line| !line.starts_with([' ', '/']) && line.ends_with([';', '}']));
        } else {
            code.push(line.split("//").next().unwrap_or_default().to_owned());
        }
    }
    code
}

#[test]
fn code_after_a_test_item_is_checked() {
    let text = "#[cfg(test)]\nmod a;\nmod b;\n#[cfg(test)]\nmod tests {\n    use c;\n}\nmod d;";
    assert_eq!(code(Path::new("mod.rs"), text), ["mod b;", "mod d;"]);
}

#[test]
fn a_module_uses_only_the_modules_below_it() {
    let mut wrong = Vec::new();
    for (module, allowed) in MODULES {
        for (path, text) in sources(module) {
            for line in code(&path, &text) {
                for used in line.split("crate::").skip(1) {
                    let name: String =
                        used.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
                    if !name.is_empty() && !allowed.contains(&name.as_str()) {
                        wrong.push(format!("{}: crate::{name}", path.display()));
                    }
                }
            }
        }
    }
    assert!(wrong.is_empty(), "these lines reach upwards:\n{}", wrong.join("\n"));
}

/// The types through which code could reach jobs or queues.
const JOB_TYPES: [&str; 6] = ["JobId", "JobIndex", "JobTable", "QueueId", "QueueTable", "Engine "];

#[test]
fn the_cluster_layer_knows_neither_jobs_nor_queues() {
    let mut wrong = Vec::new();
    for (path, text) in sources("engine/cluster") {
        for line in code(&path, &text) {
            wrong.extend(
                JOB_TYPES
                    .iter()
                    .filter(|word| line.contains(**word))
                    .map(|word| format!("{}: {word}", path.display())),
            );
        }
    }
    assert!(wrong.is_empty(), "membership must not depend on jobs:\n{}", wrong.join("\n"));
}

#[test]
fn pure_modules_use_no_clock_file_or_system_randomness() {
    let mut wrong = Vec::new();
    for module in PURE {
        for (path, text) in sources(module) {
            for line in code(&path, &text) {
                wrong.extend(
                    IMPURE
                        .iter()
                        .filter(|word| line.contains(**word))
                        .map(|word| format!("{}: {word}", path.display())),
                );
            }
        }
    }
    assert!(wrong.is_empty(), "these modules must stay pure:\n{}", wrong.join("\n"));
}

#[test]
fn only_the_allocator_has_unsafe_code() {
    let unsafe_files: Vec<PathBuf> = MODULES
        .iter()
        .flat_map(|(module, _)| sources(module))
        .filter(|(path, text)| code(path, text).iter().any(|line| line.contains("unsafe_code")))
        .map(|(path, _)| path)
        .collect();
    assert!(matches!(&unsafe_files[..], [one] if one.ends_with("src/net/allocator.rs")), "{unsafe_files:?}");
}

#[test]
fn files_are_within_their_length_limit() {
    let mut wrong = Vec::new();
    for (module, _) in MODULES {
        for (path, text) in sources(module) {
            let lines = code(&path, &text).len();
            if lines > MAX_FILE_LINES {
                wrong.push(format!("{}: {lines} lines", path.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "too long:\n{}", wrong.join("\n"));
}
