//! `disque-api RELEASED.json CURRENT.json` compares two rustdoc JSON files and fails if a program could break.
//!
//! Every released signature must still exist, with the same types and bounds. Types that programs can construct or
//! match exhaustively, and traits that they implement, must keep their members. New types must be extensible.
//!
//! A program cannot name a type that is not exported, but it can use its members. Such a type is compared by those.

use std::collections::BTreeSet;
use std::error::Error;
use std::process::ExitCode;

use serde_json::Value;

#[derive(Default)]
struct Api {
    /// Everything a program may rely on, one line each.
    promises: BTreeSet<String>,
    /// The structs and enums that cannot gain a member.
    exhaustive: BTreeSet<String>,
}

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let [_, released, current] = &std::env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: disque-api RELEASED.json CURRENT.json".into());
    };
    let (released, current) = (read(released)?, read(current)?);
    let changed =
        released.promises.difference(&current.promises).map(|line| format!("removed or changed: {line}"));
    let closed = current
        .exhaustive
        .difference(&released.promises)
        .map(|line| format!("needs #[non_exhaustive]: {line}"));
    let problems: Vec<String> = changed.chain(closed).collect();
    problems.iter().for_each(|problem| println!("{problem}"));
    println!("{} released signatures, {} problems", released.promises.len(), problems.len());
    Ok(if problems.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn read(path: &str) -> Result<Api, Box<dyn Error>> {
    let json: Value = serde_json::from_slice(&std::fs::read(path)?)?;
    let index = &json["index"];
    let builder = public_api::Builder::from_rustdoc_json(path).omit_blanket_impls(true);
    let mut api = Api::default();
    let public = builder.include_function_parameter_names(false).build()?;
    let unexported = unexported_types(&json, &public.items().map(|item| item.id().0.to_string()).collect());
    for item in public.items() {
        let inner = &index[item.id().0.to_string()]["inner"];
        let line =
            unexported.iter().fold(item.to_string(), |line, (path, members)| line.replace(path, members));
        // Gaining an auto trait breaks nothing.
        if inner["impl"]["is_negative"] == true {
            continue;
        }
        if let Some(count) = fixed_members(inner, index).filter(|_| !line.contains("#[non_exhaustive]")) {
            api.promises.insert(format!("{line} has exactly {count} members"));
            if inner.get("struct").or(inner.get("enum")).is_some() {
                api.exhaustive.insert(line.clone());
            }
        }
        api.promises.insert(line);
    }
    Ok(api)
}

/// The path of each struct and enum that is not exported, with a description of its public members. Longer paths come first.
fn unexported_types(json: &Value, exported: &BTreeSet<String>) -> Vec<(String, String)> {
    let item = |id: &Value| &json["index"][id.to_string()];
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut types = Vec::new();
    for (id, summary) in json["paths"].as_object().into_iter().flatten() {
        let inner = &json["index"][id]["inner"];
        let Some(body) = inner.get("struct").or(inner.get("enum")).filter(|_| !exported.contains(id)) else {
            continue;
        };
        let mut members = [list(&body["variants"]), list(&body["kind"]["plain"]["fields"])].concat();
        let mut names = BTreeSet::new();
        for block in list(&body["impls"]).iter().map(|id| &item(id)["inner"]["impl"]) {
            match block["trait"]["path"].as_str() {
                None => members.extend(list(&block["items"])),
                Some(name) if block["blanket_impl"].is_null() && block["is_negative"] != true => {
                    names.insert(format!("impl {name}"));
                }
                Some(_) => {}
            }
        }
        names.extend(members.iter().filter_map(|id| item(id)["name"].as_str().map(String::from)));
        let path: Vec<String> =
            list(&summary["path"]).iter().filter_map(Value::as_str).map(String::from).collect();
        types.push((path.join("::"), format!("{names:?}")));
    }
    types.sort_by_key(|(path, _)| std::cmp::Reverse(path.len()));
    types
}

/// How many variants, fields or required trait items a program must name; `None` if some are private.
fn fixed_members(inner: &Value, index: &Value) -> Option<usize> {
    if let Some(items) = inner["trait"]["items"].as_array() {
        return Some(
            items.iter().filter(|id| index[id.to_string()]["inner"]["function"]["has_body"] != true).count(),
        );
    }
    if let Some(variants) = inner["enum"]["variants"].as_array() {
        return Some(variants.len() + usize::from(inner["enum"]["has_stripped_variants"] == true));
    }
    let kind = &inner.get("struct").or(inner.get("variant"))?["kind"];
    if let Some(fields) = kind["tuple"].as_array() {
        return (!fields.contains(&Value::Null)).then_some(fields.len());
    }
    match kind.get("plain").or(kind.get("struct")) {
        Some(named) if named["has_stripped_fields"] == true => None,
        Some(named) => named["fields"].as_array().map(Vec::len),
        None => Some(0),
    }
}
