//! The architecture of the engine and of `net`, as docs/internals/engine.md and ARCHITECTURE.md describe it. There are no
//! exceptions.

use std::path::Path;

use crate::modules::{code, sources};

/// From the bottom up. A layer may use only itself and the layers before it.
const LAYERS: [&str; 10] = [
    "timeouts",
    "api",
    "cluster",
    "runtime",
    "store",
    "local",
    "replication",
    "delivery",
    "admission",
    "features",
];

/// Every line of the engine outside tests and comments, with the path of its file below `src/engine`.
fn lines() -> Vec<(String, String)> {
    lines_of("engine")
}

fn lines_of(module: &str) -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(module);
    let of_file = |(path, text): (std::path::PathBuf, String)| {
        let file = path.strip_prefix(&root).expect("it is in the module").to_string_lossy().into_owned();
        code(&path, &text).into_iter().map(move |line| (file.clone(), line))
    };
    sources(module).into_iter().flat_map(of_file).collect()
}

fn read(page: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(page)).expect(page)
}

fn layer_of(path: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| path.split(['/', ':']).next() == Some(layer))
}

/// The paths below the engine's root that a line names, however they are written.
fn engine_paths(file: &str, line: &str) -> Vec<String> {
    let depth = file.trim_end_matches("/mod.rs").split('/').count();
    // A visibility names a module around the item, and uses nothing.
    let line = line.replace("pub(in crate::engine", "").replace(&"super::".repeat(depth), "crate::engine::");
    line.split("crate::engine::").skip(1).map(str::to_owned).collect()
}

#[test]
fn paths_are_found_however_they_are_written() {
    assert_eq!(engine_paths("store/mod.rs", "use super::features::X;"), ["features::X;"]);
    assert_eq!(engine_paths("store/job.rs", "use super::super::Engine;"), ["Engine;"]);
    assert_eq!(
        engine_paths("store/job.rs", "pub(in crate::engine::store) fn f(_: crate::engine::X)"),
        ["X)"]
    );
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
        ("JobTable", "store/"),
        ("QueueTable", "store/"),
        ("Local", "local/"),
        ("Replicator", "replication/"),
        ("Delivery", "delivery/"),
        ("KeyLookups", "admission/"),
    ];
    for (file, line) in lines() {
        for (owner, layer) in owners {
            assert!(line != format!("impl {owner} {{") || file.starts_with(layer), "{file}: {line}");
        }
    }
}

/// The lines between one that `begins` and the closing brace.
fn blocks(mut lines: Vec<(String, String)>, begins: impl Fn(&str, &str) -> bool) -> Vec<(String, String)> {
    let mut is_inside = false;
    lines.retain(|(file, line)| {
        let was_inside = is_inside;
        is_inside = begins(file, line) || (is_inside && line != "}");
        was_inside && is_inside && !line.trim().is_empty()
    });
    lines
}

#[test]
fn the_engine_type_stays_a_thin_router() {
    let code = blocks(lines(), |_, line| line == "impl Engine {");
    let files: std::collections::BTreeSet<&String> = code.iter().map(|(file, _)| file).collect();
    assert!((1..=6).contains(&files.len()), "its methods are in {files:?}");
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
        (".membership = ", "local/mod.rs"),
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
fn only_the_cluster_and_monitoring_see_the_conditions_of_a_member() {
    for (file, line) in
        lines().into_iter().filter(|(file, _)| !file.starts_with("cluster/") && file != "monitoring.rs")
    {
        // The router builds this node's own announcement.
        let reads_full =
            line.contains("Features::FULL") && !["router/membership.rs", "sentinel.rs"].contains(&&*file);
        assert!(!line.contains("cluster::health") && !reads_full, "{file}: {line}");
    }
}

#[test]
fn every_purpose_is_listed_for_its_table() {
    let source = read("src/engine/cluster/purposes.rs");
    let names = source.split("pub(crate) fn ").skip(1).filter_map(|rest| rest.split('(').next());
    names.for_each(|name| assert!(source.contains(&format!("(\"{name}\", ")), "{name}"));
}

#[test]
fn the_store_sees_neither_the_cluster_nor_a_way_to_send() {
    for (file, line) in lines().into_iter().filter(|(file, _)| file.starts_with("store/")) {
        let ways = ["Message", "Outgoing", "Notice", "cluster::", "Runtime"];
        assert!(!ways.iter().any(|way| line.contains(way)), "{file}: {line}");
    }
}

#[test]
fn every_layer_is_described() {
    let page = read("docs/internals/engine.md");
    for (file, _) in lines() {
        let entry = file.split_inclusive('/').next().expect("a path has a part");
        assert!(page.contains(&format!("`{entry}`")), "docs/internals/engine.md does not mention {entry}");
    }
}

/// The folders of `net` from the bottom up, and which others each may use. Calls between them can form no cycle.
const NET: [(&str, &[&str]); 9] = [
    ("reactor", &[]),
    ("socket", &[]),
    ("telemetry", &[]),
    ("peers", &["reactor", "socket"]),
    ("storage", &["reactor", "peers"]),
    ("connections", &["reactor", "socket", "peers", "storage"]),
    ("security", &["reactor", "socket", "peers", "connections"]),
    ("http", &["socket", "telemetry", "storage", "connections", "security"]),
    ("server", &["reactor", "telemetry", "peers", "storage", "connections", "security", "http"]),
];

/// The types that hold the state of `net`, and their folders.
const NET_OWNERS: [(&str, &str); 8] = [
    ("Reactor", "reactor/"),
    ("Telemetry", "telemetry/"),
    ("Peers", "peers/"),
    ("Storage", "storage/"),
    ("Connections", "connections/"),
    ("Security", "security/"),
    ("Mailbox", "http/"),
    ("Server", "server/"),
];

/// The names directly below `net` that a file's code uses, however the paths are written.
fn net_names(file: &str, code: &str) -> Vec<String> {
    let depth = file.trim_end_matches("/mod.rs").split('/').count();
    let code = code.replace("pub(in crate::net", "").replace(&"super::".repeat(depth), "crate::net::");
    let name = |path: &str| path.trim().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
    let names = |path: &str| match path.strip_prefix('{') {
        Some(group) => group.split(';').next().unwrap_or_default().split(',').map(name).collect(),
        None => vec![name(path)],
    };
    code.split("crate::net::").skip(1).flat_map(names).collect()
}

fn net_blocks(begins: impl Fn(&str, &str) -> bool) -> Vec<(String, String)> {
    blocks(lines_of("net"), begins)
}

fn net_fields(owner: &str, folder: &str) -> Vec<(String, String)> {
    net_blocks(|file, line| file.starts_with(folder) && line.ends_with(&format!("struct {owner} {{")))
}

#[test]
fn paths_in_net_are_found_however_they_are_written() {
    assert_eq!(net_names("peers/mod.rs", "use super::server::Server;"), ["server"]);
    assert_eq!(
        net_names("peers/link.rs", "use crate::net::{\n    http,\n    server::X};"),
        ["http", "server"]
    );
    assert_eq!(
        net_names("peers/link.rs", "use super::seal::Seal; pub(in crate::net::peers) fn f()"),
        [""; 0]
    );
}

#[test]
fn a_folder_of_net_uses_only_the_folders_below_it() {
    let rank = |name: &str| NET.iter().position(|(folder, _)| *folder == name);
    for (folder, allowed) in NET {
        assert!(
            allowed.iter().all(|used| rank(used) < rank(folder)),
            "{folder} may only use earlier folders"
        );
    }
    let mut files = std::collections::BTreeMap::<String, String>::new();
    lines_of("net").into_iter().for_each(|(file, line)| files.entry(file).or_default().push_str(&line));
    let mut wrong = Vec::new();
    // `mod.rs` builds the owners and starts the server. The other files beside it use no folder.
    for (file, code) in files.iter().filter(|(file, _)| *file != "mod.rs") {
        let folder = file.split_once('/').map(|(folder, _)| folder);
        let allowed = folder.map_or(&[][..], |folder| NET[rank(folder).expect("the folder is listed")].1);
        for name in net_names(file, code) {
            // Any other name would be a private import of `mod.rs`, which hides its folder.
            let is_shared = files.contains_key(&format!("{name}.rs"));
            if !is_shared && folder != Some(&name) && !allowed.contains(&name.as_str()) {
                wrong.push(format!("{file}: {name}"));
            }
        }
    }
    assert!(wrong.is_empty(), "these files use what they must not:\n{}", wrong.join("\n"));
}

#[test]
fn an_owner_in_net_has_private_fields_and_its_methods_in_its_folder() {
    for (owner, folder) in NET_OWNERS {
        let fields = net_fields(owner, folder);
        assert!(!fields.is_empty(), "{owner} is in {folder}");
        for (file, field) in fields {
            assert!(!field.trim().starts_with("pub"), "{file}: {field}");
        }
        // The HTTP thread has a type `Connections` of its own.
        for (file, _) in net_blocks(|_, line| line == format!("impl {owner} {{")) {
            assert!(
                file.starts_with(folder) || (owner, file.as_str()) == ("Connections", "http/accept.rs"),
                "{file}: {owner}"
            );
        }
    }
}

#[test]
fn the_server_type_only_connects_the_owners() {
    let code = net_blocks(|_, line| line == "impl Server {");
    let files: std::collections::BTreeSet<&String> = code.iter().map(|(file, _)| file).collect();
    assert!(!files.is_empty());
    assert!(files.iter().all(|file| file.starts_with("server/")), "its methods are in {files:?}");
}

#[test]
fn the_rule_that_holds_output_for_the_disk_uses_only_pure_modules() {
    let rule: Vec<_> = lines_of("net").into_iter().filter(|(file, _)| file == "storage/hold.rs").collect();
    assert!(!rule.is_empty());
    for (_, line) in rule {
        let line = line.replace("pub(in crate::net", "");
        let has_path = ["use ", "std::", "super::", "crate::"].iter().any(|path| line.contains(path));
        let is_pure = ["types", "aof", "bus", "engine"]
            .iter()
            .any(|name| line.starts_with(&format!("use crate::{name}")));
        assert!(!has_path || is_pure, "{line}");
    }
}

#[test]
fn every_folder_of_net_is_described() {
    let page = read("ARCHITECTURE.md");
    for (folder, allowed) in NET {
        let row = page.lines().find(|line| line.starts_with(&format!("| `{folder}/` |"))).expect(folder);
        let uses = if allowed.is_empty() { "nothing".to_owned() } else { allowed.join(", ") };
        assert!(row.ends_with(&format!("| {uses} |")), "{row} should end with {uses}");
    }
}
