//! The value of `http-metrics-prefixes`.

use super::words::list_items;
use crate::types::value::{Value, ValueError};

/// Prefixes of queue names, each written with a final `*`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueuePrefixes(Vec<String>);

/// Each queue is compared with all prefixes at every scrape.
const MAX_PREFIXES: usize = 100;
/// Leaves room for a suffix within the longest label of a metric.
const MAX_PREFIX_LEN: usize = 190;

impl QueuePrefixes {
    /// Returns the longest prefix that covers `queue`, with its `*`.
    pub(crate) fn covering(&self, queue: &[u8]) -> Option<&str> {
        let covers = |pattern: &&String| queue.starts_with(&pattern.as_bytes()[..pattern.len() - 1]);
        self.0.iter().filter(covers).max_by_key(|pattern| pattern.len()).map(String::as_str)
    }
}

fn parse_prefix(word: &[u8]) -> Option<String> {
    // These characters would need quotes in the configuration file.
    let is_plain = |each: char| !(each.is_control() || each.is_whitespace() || "*\"'\\".contains(each));
    let text = str::from_utf8(word).ok()?;
    (text.len() <= MAX_PREFIX_LEN && text.strip_suffix('*')?.chars().all(is_plain)).then(|| text.to_owned())
}

impl Value for QueuePrefixes {
    const MANY_WORDS: bool = true;

    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        const EXPECTED: ValueError =
            ValueError::Expected("up to 100 prefixes of at most 190 bytes that end with *, such as sync/*");
        if matches!(words, [b""]) {
            return Ok(QueuePrefixes::default());
        }
        let prefixes: Option<Vec<String>> = list_items(words).iter().map(|word| parse_prefix(word)).collect();
        prefixes.filter(|prefixes| prefixes.len() <= MAX_PREFIXES).map(QueuePrefixes).ok_or(EXPECTED)
    }

    fn show(&self) -> Vec<u8> {
        self.0.join(" ").into_bytes()
    }

    fn write(&self) -> Option<Vec<u8>> {
        if self.0.is_empty() { None } else { Some(self.show()) }
    }
}
