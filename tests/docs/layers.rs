//! The architecture of the engine, as docs/internals/engine.md describes it. There are no exceptions.

use std::path::Path;

use crate::tidy::{code, sources};

/// From the bottom up. A layer may use only itself and the layers before it.
const LAYERS: [&str; 8] =
    ["api", "cluster", "runtime", "store", "replication", "delivery", "admission", "features"];

/// Every line of the engine outside tests and comments, with the path of its file below `src/engine`.
fn lines() -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/engine");
    let of_file = |(path, text): (std::path::PathBuf, String)| {
        let file = path.strip_prefix(&root).expect("it is in the engine").to_string_lossy().into_owned();
        code(&path, &text).into_iter().map(move |line| (file.clone(), line))
    };
    sources("engine").into_iter().flat_map(of_file).collect()
}

fn layer_of(path: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| path.split(['/', ':']).next() == Some(layer))
}

/// The paths below the engine's root that a line names, however they are written.
fn engine_paths(file: &str, line: &str) -> Vec<String> {
    let depth = file.trim_end_matches("/mod.rs").split('/').count();
    let line = line.replace("pub(in crate::engine)", "").replace(&"super::".repeat(depth), "crate::engine::");
    line.split("crate::engine::").skip(1).map(str::to_owned).collect()
}

#[test]
fn paths_are_found_however_they_are_written() {
    assert_eq!(engine_paths("store/mod.rs", "use super::features::X;"), ["features::X;"]);
    assert_eq!(engine_paths("store/job.rs", "use super::super::Engine;"), ["Engine;"]);
    assert_eq!(engine_paths("store/job.rs", "use super::phase::Phase;"), [""; 0]);
}

#[test]
fn a_layer_uses_only_the_layers_below_it() {
    let mut wrong = Vec::new();
    for (file, line) in lines() {
        let Some(layer) = layer_of(&file) else { continue };
        // Whatever is in no layer is the router, `Engine`, or a re-export that hides its layer.
        if engine_paths(&file, &line).iter().any(|path| layer_of(path).is_none_or(|used| used > layer)) {
            wrong.push(format!("{file}: {}", line.trim()));
        }
    }
    assert!(wrong.is_empty(), "these lines reach upwards:\n{}", wrong.join("\n"));
}

/// A type's methods could call upwards without an import, if they were written in a higher layer.
#[test]
fn the_methods_of_an_owner_are_in_its_layer() {
    let owners = [
        ("Cluster", "cluster/"),
        ("Runtime", "runtime/"),
        ("Store", "store/"),
        ("Replicator", "replication/"),
        ("Delivery", "delivery/"),
        ("Searches", "admission/"),
    ];
    for (file, line) in lines() {
        for (owner, layer) in owners {
            assert!(line != format!("impl {owner} {{") || file.starts_with(layer), "{file}: {line}");
        }
    }
}

#[test]
fn the_engine_type_stays_a_thin_router() {
    let (mut files, mut methods, mut is_inside) = (std::collections::BTreeSet::new(), 0, false);
    for (file, line) in lines() {
        if line == "impl Engine {" {
            is_inside = true;
            files.insert(file);
        } else if line == "}" {
            is_inside = false;
        } else if is_inside && !line.starts_with("     ") && line.contains("fn ") {
            methods += 1;
        }
    }
    assert!((1..=6).contains(&files.len()) && methods < 80, "{methods} methods in {files:?}");
}

#[test]
fn each_kind_of_change_has_one_owner() {
    let owners = [
        (".phase = ", "store/lifecycle/"),
        ("&mut job.phase", "store/lifecycle/"),
        (".requeue_at = ", "store/lifecycle/"),
        ("wheel.set(", "store/lifecycle/"),
        ("..Job::new(", "store/lifecycle/"),
        ("jobs.remove(", "store/lifecycle/"),
        (".replicas = ", "store/replica_set.rs"),
        ("Ok(Draft {", "admission/admit.rs"),
        ("(Draft {", "admission/"),
        ("= Draft {", "admission/"),
        ("jobs.scan(", "store/"),
    ];
    // Scans that a client drives by its cursor keep no state.
    let is_query = |file: &str, change: &str| change == "jobs.scan(" && file.starts_with("features/query/");
    let mut wrong = Vec::new();
    for (file, line) in lines() {
        let foreign = owners.iter().filter(|(change, owner)| {
            line.contains(change) && !file.starts_with(owner) && !is_query(&file, change)
        });
        wrong.extend(foreign.map(|(change, owner)| format!("{file}: `{change}` belongs into {owner}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_layer_is_described() {
    let page =
        std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/internals/engine.md"))
            .expect("it is there");
    for (file, _) in lines() {
        let entry = file.split_inclusive('/').next().expect("a path has a part");
        assert!(page.contains(&format!("`{entry}`")), "docs/internals/engine.md does not mention {entry}");
    }
}
