//! Bytes as a WHERE filter, and as two numbers that a filter must order exactly.

use disque::types::extras::set_attribute;
use disque::types::{Extras, Filter};

pub(super) fn run(data: &[u8]) {
    match Filter::parse(data) {
        Ok(filter) if data.len() < 2000 => {
            assert_eq!(filter.text(), data);
            let bodies = data.windows(4).filter(|word| word.eq_ignore_ascii_case(b"BODY")).count();
            // Twice as many must be within the limit.
            for join in [&b" AND "[..], b" OR "].into_iter().filter(|_| bodies <= 8) {
                let twice = [data, join, data].concat();
                assert_eq!(admits(&twice, b"1"), admits(data, b"1"), "repeating a filter changes nothing");
            }
        }
        Ok(_) => {}
        Err(error) => assert!(error.to_string().len() < 400, "errors are short"),
    }
    let value = &data[..data.len().min(100)];
    let escaped: Vec<u8> = value.iter().flat_map(|byte| [b'\\', *byte]).collect();
    let equals = [b"a = '", &escaped[..], b"'"].concat();
    assert!(admits(&equals, value) && !admits(&equals, &[b"0", value].concat()), "a quoted value is text");
    check_order(data);
}

/// Compares fixed-point numbers with the integers behind them.
fn check_order(data: &[u8]) {
    let [step, scale, digits @ ..] = data else { return };
    let left = digits.iter().take(14).fold(0, |number, byte| number * -255 + i128::from(*byte));
    let unit = 10_u128.pow(u32::from(scale % 20));
    let text = |number: i128| {
        let (sign, size) = (if number < 0 { "-" } else { "" }, number.unsigned_abs());
        format!("{sign}{}.{:0width$}", size / unit, size % unit, width = usize::from(scale % 20))
    };
    for right in [left + i128::from(step % 3) - 1, -left, left / 7] {
        for (sign, holds) in [("<", left < right), ("=", left == right), (">", left > right)] {
            let filter = format!("a {sign} {}0", text(right));
            assert_eq!(admits(filter.as_bytes(), text(left).as_bytes()), holds, "{}: {filter}", text(left));
        }
    }
}

fn admits(filter: &[u8], value: &[u8]) -> bool {
    let mut extras = Extras::NONE;
    assert!(set_attribute(&mut extras, b"a", value));
    Filter::parse(filter).expect("the filter is well-formed").admits(&extras)
}

pub(super) fn words() -> Vec<Vec<u8>> {
    super::split_words(
        "a| |\t|\x0b|\x0c|=|!=|<=|>| AND | OR |BODY(| IN |(|)|,| PREFIX | EXISTS|'|\"|\\|-|.|1234567890123456789",
    )
}
