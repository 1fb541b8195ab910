//! Links lead somewhere: files exist, and so do the headings that they name.

use std::collections::BTreeSet;

use crate::pages::{self, Piece};

/// The anchor that a heading gets: lower case, blanks as hyphens, without what is neither a letter, a digit, a hyphen
/// nor an underscore.
fn anchor(title: &str) -> String {
    let kept = title.chars().filter(|c| c.is_alphanumeric() || [' ', '-', '_'].contains(c));
    kept.map(|c| if c == ' ' { '-' } else { c }).flat_map(char::to_lowercase).collect()
}

fn prose(page: &str) -> Vec<(usize, String)> {
    let pieces = pages::pieces(&pages::read(page)).into_iter();
    pieces
        .filter_map(|piece| match piece {
            Piece::Prose(line, text) => Some((line, text)),
            Piece::Block(_) => None,
        })
        .collect()
}

fn anchors(page: &str) -> BTreeSet<String> {
    prose(page).iter().filter_map(|(_, line)| pages::heading(line)).map(anchor).collect()
}

/// The targets of the links and pictures of a line.
fn targets(line: &str) -> Vec<&str> {
    let inline = line.split("](").skip(1).filter_map(|rest| rest.split_once(')')).map(|(target, _)| target);
    let of_tags =
        line.split("src=\"").skip(1).filter_map(|rest| rest.split_once('"')).map(|(target, _)| target);
    inline.chain(of_tags).collect()
}

/// The path of a file that a page names relative to itself.
fn resolve(page: &str, target: &str) -> String {
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            ".." => assert!(parts.pop().is_some(), "{page}: {target} leaves the source"),
            "." => {}
            part => parts.push(part),
        }
    }
    parts.join("/")
}

fn check(page: &str, target: &str) -> Result<(), String> {
    if target.starts_with("https://") {
        return Ok(());
    }
    let (file, fragment) = target.split_once('#').unwrap_or((target, ""));
    let file = if file.is_empty() { page.to_owned() } else { resolve(page, file) };
    if !pages::path(&file).exists() {
        return Err(format!("there is no {file}"));
    }
    if fragment.is_empty() || (file.ends_with(".md") && anchors(&file).contains(fragment)) {
        return Ok(());
    }
    Err(format!("{file} has no heading for #{fragment}"))
}

#[test]
fn every_link_leads_to_a_file_or_a_heading() {
    let mut faults = Vec::new();
    let mut links = 0;
    for page in pages::all() {
        for (number, line) in prose(&page) {
            for target in targets(&line) {
                links += 1;
                if let Err(why) = check(&page, target) {
                    faults.push(format!("{page}:{number}: {target}: {why}"));
                }
            }
        }
    }
    assert!(links > 0, "links are found");
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// The files of the source that the Debian package puts among its documents, as patterns with at most one star.
fn packaged() -> Vec<String> {
    let manifest = pages::read("Cargo.toml");
    let assets = manifest.lines().filter_map(|line| line.trim().strip_prefix("[\"")?.split_once("\", \""));
    let documents = assets.filter(|(_, target)| target.starts_with("usr/share/doc/disque/"));
    documents.map(|(source, _)| source.to_owned()).collect()
}

#[test]
fn the_debian_package_has_what_its_pages_link_to() {
    let patterns = packaged();
    let is_packaged = |file: &str| {
        patterns.iter().any(|pattern| match pattern.split_once('*') {
            Some((start, end)) => file
                .strip_prefix(start)
                .and_then(|rest| rest.strip_suffix(end))
                .is_some_and(|rest| !rest.is_empty() && !rest.contains('/')),
            None => pattern == file,
        })
    };
    let mut missing = BTreeSet::new();
    for page in pages::all() {
        if !is_packaged(&page) {
            missing.insert(page.clone());
        }
        for (_, line) in prose(&page) {
            for target in targets(&line).into_iter().filter(|target| !target.starts_with("https://")) {
                let file = target.split('#').next().unwrap_or_default();
                let file = if file.is_empty() { page.clone() } else { resolve(&page, file) };
                let is_there = match pages::path(&file).is_dir() {
                    true => patterns.iter().any(|pattern| pattern.starts_with(&format!("{file}/"))),
                    false => is_packaged(&file),
                };
                if !is_there {
                    missing.insert(file);
                }
            }
        }
    }
    assert!(patterns.len() > 5, "the assets are found: {patterns:?}");
    assert!(missing.is_empty(), "Cargo.toml, package.metadata.deb, leaves out {missing:?}");
}

#[test]
fn every_page_of_the_manual_is_in_its_contents() {
    let mut named = BTreeSet::from(["docs/README.md".to_owned()]);
    for index in ["docs/README.md", "docs/reference/commands/README.md"] {
        for (_, line) in prose(index) {
            let files = targets(&line).into_iter().filter_map(|target| target.split('#').next());
            named.extend(files.map(|file| resolve(index, file)));
        }
    }
    for page in pages::manual() {
        assert!(named.contains(&page), "docs/README.md does not link to {page}");
    }
}

#[test]
fn anchors_are_those_of_the_usual_renderers() {
    for (title, expected) in [
        ("ADDJOB", "addjob"),
        ("A node that crashed, and how", "a-node-that-crashed-and-how"),
        ("`-OOM`", "-oom"),
    ] {
        assert_eq!(anchor(title), expected);
    }
    assert!(check("README.md", "docs/operations/persistence.md#files").is_ok());
    assert!(check("README.md", "docs/operations/persistence.md#no-such-heading").is_err());
    assert!(check("docs/concepts.md", "../no-such-file").is_err());
    assert_eq!(targets("[a](b.md#c) and ![d](e.svg)"), ["b.md#c", "e.svg"]);
}
