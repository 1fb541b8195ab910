//! Warnings about values that are valid, but probably not what was meant.

use super::{Configuration, Setting};
use crate::types::Millis;
use crate::types::text::has_variable;

/// A timeout below this was probably meant as seconds.
const SHORTEST_LIKELY_TIMEOUT: Millis = Millis(500);

/// Returns a warning if one of the words that were given for `setting` refers to a variable. The server refuses such a
/// secret instead, unless the environment or a file overrides it.
pub(super) fn unexpanded_variable(setting: Setting, words: &[&[u8]]) -> Option<String> {
    let is_secret = matches!(setting, Setting::RequirePass | Setting::ClusterSecret);
    (!is_secret && words.iter().any(|word| has_variable(word))).then(|| {
        format!("{} is taken literally, because variables in settings are not expanded", setting.name())
    })
}

impl Configuration {
    /// Whether the value of `setting` refers to a variable.
    pub(crate) fn names_variable(&self, setting: Setting) -> bool {
        has_variable(&self.show(setting))
    }

    /// Returns a warning if `setting` is a timeout that seems to lack its unit.
    pub(crate) fn lacks_unit(&self, setting: Setting) -> Option<String> {
        let Millis(ms) = match setting {
            Setting::ClusterNodeTimeout => self.cluster_node_timeout,
            Setting::ClusterRestartHold => self.cluster_restart_hold,
            _ => return None,
        };
        (1..SHORTEST_LIKELY_TIMEOUT.0).contains(&ms).then(|| {
            format!(
                "{} is only {ms} milliseconds; is its unit missing? Write {ms}s for seconds",
                setting.name()
            )
        })
    }
}
