//! The feature bits of each release, so that a node of a test can play one.

use disque::bus::Features;

/// Each release of tests/releases/list.txt, with the bits that it has added. Retired bits are left out.
const ADDED_BITS: [(&str, &[u32]); 12] = [
    ("0.1.0", &[0, 1, 2, 3]),
    ("3518359", &[4, 5, 6, 7]),
    ("0.2.0", &[10, 16]),
    ("0.4.0", &[12]),
    ("0.5.8", &[20, 21, 23]),
    ("0.6.0", &[24, 25, 26, 28, 29]),
    ("0.7.0", &[30, 31]),
    ("0.8.0", &[14, 19]),
    ("0.9.0", &[15, 17, 18]),
    ("0.10.0", &[]),
    ("0.11.0", &[]),
    ("0.12.0", &[]),
];

/// Returns the capabilities and states that a release knows.
pub fn features_of(release: &str) -> Features {
    let at = ADDED_BITS.iter().position(|(name, _)| *name == release).expect("it is a release");
    Features::from_bits(ADDED_BITS[..=at].iter().flat_map(|(_, bits)| *bits).map(|bit| 1 << bit).sum())
}

/// Returns the latest release that lacks one of today's capabilities.
pub fn latest_with_fewer_features() -> &'static str {
    let mut names = ADDED_BITS.iter().map(|(name, _)| *name);
    names.rfind(|name| !features_of(name).contains(Features::OURS)).expect("the first one does")
}

#[test]
fn every_release_has_its_row() {
    let lines = include_str!("../releases/list.txt").lines().filter(|line| !line.starts_with('#'));
    assert_eq!(
        Vec::from_iter(lines.filter_map(|line| line.split(' ').next())),
        ADDED_BITS.map(|(name, _)| name)
    );
}
