//! Tracks the settings that were changed at run time, and writes them to the configuration file for CONFIG REWRITE.

use std::io;
use std::path::{Path, PathBuf};

use super::durable;
use super::process::os_text;
use crate::config::{Configuration, Setting, SettingSet};

pub(in crate::net) struct ConfigFile {
    path: Option<PathBuf>,
    /// The settings that were changed since the start.
    changed: SettingSet,
}

impl ConfigFile {
    pub(in crate::net) fn new(path: Option<PathBuf>) -> ConfigFile {
        ConfigFile { path, changed: SettingSet::default() }
    }

    /// `None` if the server runs without a file.
    pub(in crate::net) fn path(&self) -> Option<&Path> {
        self.path.as_deref()
    }

    pub(in crate::net) fn note_change(&mut self, setting: Setting) {
        self.changed.insert(setting);
    }

    /// Writes the changes to the configuration file, if there is one.
    pub(in crate::net) fn keep_changes(&self, config: &Configuration) -> Result<(), String> {
        if self.path.is_some() { self.rewrite(config) } else { Ok(()) }
    }

    pub(in crate::net) fn rewrite(&self, config: &Configuration) -> Result<(), String> {
        let Some(path) = &self.path else {
            return Err("The server is running without a config file".to_owned());
        };
        self.rewrite_file(path, config).map_err(|error| {
            tracing::warn!(%error, path = %path.display(), "CONFIG REWRITE failed");
            format!("Rewriting config file: {}", os_text(&error))
        })?;
        tracing::info!("CONFIG REWRITE executed with success.");
        Ok(())
    }

    fn rewrite_file(&self, path: &Path, config: &Configuration) -> io::Result<()> {
        let old = match std::fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read?,
        };
        // A file that cannot be decoded is not rewritten.
        crate::types::text::decode(&old)?;
        let new = config.rewrite(&old, self.changed);
        if new == old {
            return Ok(());
        }
        let has_password =
            self.changed.contains(Setting::RequirePass) && config.requirepass.bytes().is_some();
        let has_secret =
            self.changed.contains(Setting::ClusterSecret) && config.cluster_secret.secrets().next().is_some();
        // The file is about to get a secret, so other users must not be able to read it.
        if has_password || has_secret {
            durable::make_private(path);
        }
        durable::update(path, &new)
    }
}
