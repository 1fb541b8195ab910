//! Tracks the settings that were changed at run time, and writes them to the configuration file for CONFIG REWRITE. Also
//! finds the edits of that file, which a reload does not apply.

use std::io;
use std::path::{Path, PathBuf};

use super::durable;
use super::process::os_text;
use crate::config::{self, Change, Configuration, Invocation, Setting, SettingSet, Source, Startup};

pub(in crate::net) struct ConfigFile {
    path: Option<PathBuf>,
    /// The settings that were changed since the start.
    changed: SettingSet,
    /// The directory from which the file's relative paths start.
    start_dir: PathBuf,
    /// The file's settings as this process last read or wrote them, against which edits are found. The running
    /// configuration cannot serve for that, because the command line overrides the file.
    known: Option<Box<Startup>>,
}

impl ConfigFile {
    pub(in crate::net) fn new(path: Option<PathBuf>, start_dir: &Path) -> ConfigFile {
        let mut file =
            ConfigFile { path, changed: SettingSet::default(), start_dir: start_dir.into(), known: None };
        file.known = file.read().ok();
        file
    }

    /// Parses the file and its includes. Pipes and devices are refused, because reading them again may block.
    fn read(&self) -> Result<Box<Startup>, String> {
        let mut read = |source: &Source| match source {
            Source::File(path) if std::fs::metadata(path)?.is_file() => config::read_source(source),
            _ => Err(io::ErrorKind::Unsupported.into()),
        };
        match config::parse(self.path.clone().map(Into::into), &self.start_dir, &mut read) {
            Ok(Invocation::Run(file)) => Ok(file),
            Ok(Invocation::Print(_)) => unreachable!("the path is absolute, so it is no option"),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Warns of the settings that were edited in the file. An edit is no cause for a warning if the `running` configuration
    /// already has the new value, as after CONFIG SET.
    pub(in crate::net) fn warn_of_edits(&self, running: &Configuration) {
        let Some(known) = self.known.as_ref().filter(|_| self.path.is_some()) else { return };
        let file = match self.read() {
            Ok(file) => file,
            Err(error) => {
                return tracing::warn!(
                    error,
                    "the configuration file is unusable, so the next start will fail"
                );
            }
        };
        let edited = |change: Change| {
            let is_edited = |setting: &&Setting| {
                setting.change() == change
                    && file.config.differs(&known.config, **setting)
                    && file.config.differs(running, **setting)
            };
            Vec::from_iter(Setting::ALL.iter().filter(is_edited).map(|setting| setting.name()))
        };
        let (at_run_time, mut at_start) = (edited(Change::AtRunTime), edited(Change::AtStart));
        let renamings = |file: &Startup| {
            Vec::from_iter(file.renamed_commands.iter().map(|it| [it.from.clone(), it.to.clone()]))
        };
        if renamings(&file) != renamings(known) {
            at_start.push("rename-command");
        }
        if !at_run_time.is_empty() {
            tracing::warn!(settings = %at_run_time.join(","), "a reload does not apply these edits; use CONFIG SET");
        }
        if !at_start.is_empty() {
            tracing::warn!(settings = %at_start.join(","), "a reload does not apply these edits; restart the node");
        }
    }

    /// `None` if the server runs without a file.
    pub(in crate::net) fn path(&self) -> Option<&Path> {
        self.path.as_deref()
    }

    pub(in crate::net) fn note_change(&mut self, setting: Setting) {
        self.changed.insert(setting);
    }

    /// Writes the changes to the configuration file, if there is one.
    pub(in crate::net) fn keep_changes(&mut self, config: &Configuration) -> Result<(), String> {
        if self.path.is_some() { self.rewrite(config) } else { Ok(()) }
    }

    pub(in crate::net) fn rewrite(&mut self, config: &Configuration) -> Result<(), String> {
        let Some(path) = &self.path else {
            return Err("The server is running without a config file".to_owned());
        };
        self.rewrite_file(path, config).map_err(|error| {
            tracing::warn!(%error, path = %path.display(), "CONFIG REWRITE failed");
            format!("Rewriting config file: {}", os_text(&error))
        })?;
        if let Some(known) = &mut self.known {
            known.config.copy_settings(config, self.changed);
        }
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
