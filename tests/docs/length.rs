//! The overview pages stay short. Words are counted as `wc -w` counts them, including code and markup.

use crate::pages;

fn words(page: &str) -> usize {
    pages::read(page).split_whitespace().count()
}

#[test]
fn the_overview_pages_stay_within_their_word_limits() {
    for (page, limit) in [("README.md", 800), ("ARCHITECTURE.md", 1_800)] {
        assert!(words(page) <= limit, "{page} has {} words; the limit is {limit}", words(page));
    }
}
