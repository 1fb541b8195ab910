//! The Grafana dashboard and the alerts agree with the table of metrics.

use std::collections::BTreeSet;
use std::path::Path;

use disque::admin;

fn read(name: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(name))
        .expect("the file is part of the source")
}

/// The names of metrics in a text, without what the parts of histograms add.
fn metrics_named_in(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_'));
    let names = words.filter(|word| word.starts_with("disque_") || word.starts_with("process_"));
    names
        .map(|name| {
            ["_bucket", "_sum", "_count"].iter().find_map(|part| name.strip_suffix(part)).unwrap_or(name)
        })
        .map(str::to_owned)
        .collect()
}

/// Whether the supervisors of both packages export this metric.
fn is_metric_of_workers(name: &str) -> bool {
    name.strip_prefix("disque_worker_").is_some_and(|rest| {
        read("clients/python/src/disque/_supervision/_health.py").contains(&format!("_family(\"{rest}\""))
            && read("clients/node/src/processes/health.js").contains(&format!("family('{rest}'"))
    })
}

#[test]
fn dashboard_and_alerts_ask_for_metrics_that_exist() {
    let known: BTreeSet<String> = admin::metrics().map(|metric| metric.name.to_owned()).collect();
    for (file, at_least) in
        [("utils/monitoring/grafana-dashboard.json", 20), ("utils/monitoring/alerts.yml", 10)]
    {
        let named = metrics_named_in(&read(file));
        let unknown: Vec<_> = named.difference(&known).filter(|name| !is_metric_of_workers(name)).collect();
        assert!(unknown.is_empty(), "{file} asks for {unknown:?}");
        assert!(named.len() >= at_least, "{file} names {named:?}");
    }
}

#[test]
fn every_panel_has_a_query_and_a_unique_id_and_fits_the_grid() {
    let dashboard = read("utils/monitoring/grafana-dashboard.json");
    let dashboard: serde_json::Value = serde_json::from_str(&dashboard).expect("it is JSON");
    let mut ids = BTreeSet::new();
    for panel in dashboard["panels"].as_array().expect("a list of panels") {
        assert!(ids.insert(panel["id"].as_u64()), "{} has the ID of another panel", panel["title"]);
        let (x, width) = (&panel["gridPos"]["x"], &panel["gridPos"]["w"]);
        assert!(x.as_u64().zip(width.as_u64()).is_some_and(|(x, width)| x + width <= 24), "{panel}");
        let asks = |target: &serde_json::Value| target["expr"].as_str().is_some_and(|expr| !expr.is_empty());
        let targets = panel["targets"].as_array();
        assert!(panel["type"] == "row" || targets.is_some_and(|targets| targets.iter().all(asks)), "{panel}");
    }
}

#[test]
fn every_alert_says_what_is_wrong_and_what_to_do() {
    let alerts = read("utils/monitoring/alerts.yml");
    let rules: Vec<&str> = alerts.split("- alert: ").skip(1).collect();
    for rule in &rules {
        let name = rule.lines().next().expect("a rule has a name");
        for part in ["expr: ", "labels: { severity: ", "annotations:", "summary: \"", "description: \""] {
            assert_eq!(rule.matches(part).count(), 1, "{name}: {part}");
        }
    }
    let names: BTreeSet<_> = rules.iter().filter_map(|rule| rule.lines().next()).collect();
    assert_eq!(names.len(), rules.len(), "names are unique");
}

/// The conditions that no alert selects by their code, each with the alert that covers it by another metric.
const WITHOUT_OWN_ALERT: [(&str, &str); 10] = [
    ("memory-full", "DisqueMemoryCritical"),
    ("refusing-replicas", "DisqueMemoryHigh"),
    ("disk-full", "DisqueDiskLow"),
    ("rewrite-failing", "DisqueAofRewriteFailed"),
    ("spill-failing", "DisqueSpillBlocked"),
    ("peer-failed", "DisqueNodeFailing"),
    // The member that was replaced counts as down until it is removed.
    ("peer-replaced", "DisqueNodeFailing"),
    ("peer-too-old", "DisqueNodeFailing"),
    ("under-replicated", "DisqueJobsUnderReplicated"),
    ("certificate-expired", "DisqueCertificateExpiring"),
];

#[test]
fn every_condition_has_an_alert() {
    let (alerts, source) = (read("utils/monitoring/alerts.yml"), read("src/admin/conditions.rs"));
    let arms =
        source.lines().filter_map(|line| line.trim().strip_prefix("ConditionCode::")?.split_once(" => \""));
    let codes = Vec::from_iter(arms.map(|(_, code)| code.trim_end_matches("\",")));
    assert!(
        source.contains(&format!("const ALL: [ConditionCode; {}]", codes.len())),
        "{codes:?} are all codes"
    );
    let has_alert = |code: &str| match WITHOUT_OWN_ALERT.iter().find(|(covered, _)| *covered == code) {
        Some((_, alert)) => alerts.contains(&format!("- alert: {alert}\n")),
        None => alerts.contains(&format!("disque_condition{{code=\"{code}\"}}")),
    };
    assert_eq!(Vec::from_iter(codes.into_iter().filter(|code| !has_alert(code))), [""; 0]);
}

/// The label `queue` may be a prefix such as `sync/*`, which these commands take for the name of one queue.
#[test]
fn alerts_advise_no_command_that_ignores_a_prefix() {
    let alerts = read("utils/monitoring/alerts.yml");
    for line in alerts.lines().filter(|line| line.contains("description: ")) {
        assert!(
            ["QPEEK", "QLEN", "QSTAT", "MOVE", "QPURGE"].iter().all(|name| !line.contains(name)),
            "{line}"
        );
    }
}

/// The manual links them.
#[test]
fn the_debian_package_has_the_files_for_monitoring() {
    let manifest = read("Cargo.toml");
    let (_, package) = manifest.split_once("[package.metadata.deb]").expect("there is a package");
    assert!(package.contains("[\"utils/monitoring/*\""));
}
