//! Warnings about values that are valid, but probably not what was meant.

use super::{Configuration, Setting};
use crate::types::Millis;
use crate::types::text::has_variable;

/// A timeout below this was probably meant as seconds.
const SHORTEST_LIKELY_TIMEOUT: Millis = Millis(500);

/// Returns a warning if one of the words that were given for `setting` refers to a variable. It omits the value,
/// which may be a secret.
pub(super) fn unexpanded_variable(setting: Setting, words: &[&[u8]]) -> Option<String> {
    words.iter().any(|word| has_variable(word)).then(|| {
        let remedy = match setting {
            Setting::RequirePass => "; to take it from the environment, set DISQUE_REQUIREPASS instead",
            Setting::ClusterSecret => "; to take it from the environment, set DISQUE_CLUSTER_SECRET instead",
            _ => "",
        };
        format!(
            "{} is taken literally, because variables in settings are not expanded{remedy}",
            setting.name()
        )
    })
}

impl Configuration {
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
