//! The protocol level, which negotiates the capabilities that have no feature bit.

/// One number for all capabilities after 0.10, since releases are linear. A node announces its level in ABOUT. One that
/// announces none has level 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Level(pub(crate) u8);

impl Level {
    /// Handles REPORTS and ASKENDS, sends NAMES unasked for limited queues, and repeats ASKNAMES early when it has used up
    /// the answers.
    pub(crate) const CHEAP_WAITS: Level = Level(1);
    /// Delivers nothing from the bound queues of a paused topic.
    pub(crate) const TOPIC_PAUSES: Level = Level(2);
    /// Sends its offers to all nodes during a partial partition.
    pub(crate) const OFFERS_TO_ALL: Level = Level(1);
    /// Handles PULL and SUPPLY.
    pub(crate) const PULLS: Level = Level(2);
    /// As a coordinator, handles TRYPERMITS, and notifies a node of a free permit after it has withdrawn a refused request.
    pub(crate) const PERMIT_NOTICES: Level = Level(2);
    /// Handles ASKSHOW.
    pub(crate) const SHOW_GLOBAL: Level = Level(2);
    /// The level of this version.
    pub(crate) const OURS: Level = Level(2);
}
