//! The documentation stays short. Words are counted as `wc -w` counts them, including code and markup.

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

#[test]
fn all_pages_together_stay_within_55_000_words() {
    let mut pages: Vec<(usize, String)> = pages::all().into_iter().map(|page| (words(&page), page)).collect();
    let total: usize = pages.iter().map(|(words, _)| words).sum();
    pages.sort_by(|a, b| b.cmp(a));
    assert!(total <= 55_000, "the pages have {total} words; the longest are {:?}", &pages[..10]);
}
