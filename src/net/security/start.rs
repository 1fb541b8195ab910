//! The steps of a start that the security settings can make fail. `disque-server --check` takes the same steps.

use super::Security;
use crate::config::Configuration;
use crate::engine::{Engine, UsersChange};
use crate::types::UnixMillis;

impl Security {
    /// Opens the audit log, and returns the edits of `aclfile`, if there is one. Fails if this node could not talk to its
    /// cluster after them. The engine's users must have been adopted.
    pub(in crate::net) fn prepare_start(
        &mut self,
        engine: &Engine,
        config: &Configuration,
        now: UnixMillis,
    ) -> Result<Option<UsersChange>, String> {
        self.open_audit_log(config)?;
        let edits =
            config.aclfile.as_ref().map(|_| self.edits_of_aclfile(engine, config, now)).transpose()?;
        self.check_bus(config, edits.as_ref().unwrap_or(&UsersChange::default()), engine)?;
        Ok(edits)
    }
}
