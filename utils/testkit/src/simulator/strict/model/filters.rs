//! Evaluates the generator's filters, whose words and parentheses are separated by spaces.

/// Returns the one field of a JSON body, which the model treats as one more attribute. The generator's `$json`
/// bodies have the form `["j001"]`, and filters call that element `BODY(0)`.
pub fn body_field(body: &str) -> Option<(String, String)> {
    let value = body.strip_prefix("[\"")?.strip_suffix("\"]")?;
    Some(("BODY(0)".to_owned(), value.to_owned()))
}

/// Whether attributes pass a filter.
pub(super) fn passes(filter: Option<&str>, attributes: &[(String, String)]) -> bool {
    holds(&filter.unwrap_or_default().split_whitespace().collect::<Vec<_>>(), attributes)
}

fn holds(words: &[&str], attributes: &[(String, String)]) -> bool {
    let outside_parentheses = |keyword: &str| {
        let depth = |at: usize| {
            words[..at].iter().map(|word| i32::from(*word == "(") - i32::from(*word == ")")).sum::<i32>()
        };
        (0..words.len()).find(|at| words[*at] == keyword && depth(*at) == 0)
    };
    // Split at OR first, because AND binds more tightly.
    if let Some(at) = outside_parentheses("OR") {
        return holds(&words[..at], attributes) || holds(&words[at + 1..], attributes);
    } else if let Some(at) = outside_parentheses("AND") {
        return holds(&words[..at], attributes) && holds(&words[at + 1..], attributes);
    }
    let value = |name: &str| attributes.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str());
    match *words {
        [] => true,
        ["(", ref inner @ .., ")"] => holds(inner, attributes),
        [name, "=", wanted] => value(name) == Some(wanted),
        [name, "!=", unwanted] => value(name) != Some(unwanted),
        [name, ">", least] => value(name) > Some(least),
        [name, "EXISTS"] => value(name).is_some(),
        _ => panic!("the model does not know the filter {words:?}"),
    }
}
