//! Evaluates the generator's filters, whose words and parentheses are separated by spaces.

/// The one field of a `$json` body, which the model treats as one more attribute.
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
