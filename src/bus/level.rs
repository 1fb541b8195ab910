//! The protocol level, which tells releases with the same feature bits apart.

/// One number for what a release can do, since releases are linear. A node announces its level in ABOUT. One that
/// announces none has level 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Level(pub(crate) u8);

impl Level {
    /// The level of 0.13.0. A peer with a lower one is refused.
    pub const OLDEST: Level = Level(3);
    /// The level of this version.
    pub const OURS: Level = Level(4);
}
