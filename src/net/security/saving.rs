//! ACL SAVE, without stalling the event loop.
//!
//! The node table (`nodes.conf`) keeps a record of the users that `aclfile` held when it was last read or
//! saved. The next start compares the file with that record to find the lines that an operator has edited.
//!
//! A save has three stages. A thread writes a snapshot of the users to the file. The users that the snapshot
//! lacks are then removed from the record, and those that it has are recorded, one batch per event-loop
//! iteration. The clients are answered after that.
//!
//! Until the record is stored, a copy of the snapshot is kept next to the node table. A start after a crash
//! reads the copy. Without it, the saved lines would count as edits, and would undo the changes made after
//! the snapshot.

use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::thread::{self, JoinHandle};

use mio::Waker;

use super::Security;
use super::users::aclfile;
use crate::acl::{User, Users};
use crate::config::Configuration;
use crate::engine::internal::{ChangedUser, Engine};
use crate::engine::{ClientId, UserRules};
use crate::net::durable;
use crate::net::process::os_text;

/// How many users one iteration compares with the record of the file.
const BATCH_SIZE: usize = 500;

/// The save in progress, and the clients that wait for the next one.
#[derive(Default)]
pub(super) struct Saving {
    stage: Stage,
    /// The clients that wait for the save in progress.
    clients: Vec<ClientId>,
    /// The clients that sent ACL SAVE after the current snapshot was taken.
    next_clients: Vec<ClientId>,
    writer: Option<JoinHandle<()>>,
}

#[derive(Default)]
enum Stage {
    #[default]
    Idle,
    /// Waits for the writer thread, which sends the users that it has saved.
    Writing(Receiver<Result<UserRules, String>>),
    /// Removes the users that the file no longer has from the record, continuing after the name `after`.
    Removing { saved: UserRules, after: Option<Box<[u8]>> },
    /// Records the saved users. Holds those that remain to be recorded.
    Recording(UserRules),
}

/// What the server must do for a save.
pub(in crate::net) enum SaveStep {
    /// Pass the file's new contents for these users to the engine.
    Record(Vec<ChangedUser>),
    /// Answer these clients.
    Answer(Vec<ClientId>, Result<(), String>),
}

impl Saving {
    pub(super) fn request(&mut self, client: ClientId) {
        self.next_clients.push(client);
    }

    /// Whether the next iteration has something to do. The writer wakes the loop by itself.
    pub(super) fn is_due(&self) -> bool {
        match self.stage {
            Stage::Idle => !self.next_clients.is_empty(),
            Stage::Writing(_) => false,
            Stage::Removing { .. } | Stage::Recording(_) => true,
        }
    }

    /// Waits for the writer thread. The file may be written in place, so it can be incomplete until then.
    pub(super) fn wait_for_file(&mut self) {
        // A panic in any thread ends the process.
        _ = self.writer.take().map(JoinHandle::join);
    }

    /// Starts the thread that writes `users` to `copy`, and then to the ACL file at `path`.
    fn begin(
        &mut self,
        users: Vec<Arc<User>>,
        [path, copy]: [PathBuf; 2],
        waker: Arc<Waker>,
    ) -> Result<(), String> {
        let (sender, receiver) = mpsc::channel();
        let writer = thread::Builder::new().name("acl-save".to_owned()).spawn(move || {
            let users = Users::of(users);
            let text = users.file();
            let write = |path: &PathBuf| {
                durable::make_private(path);
                durable::update(path, text.as_bytes())
            };
            // A full data directory must not prevent saving the users elsewhere. The client still gets an error if
            // the node table cannot be saved.
            if let Err(error) = write(&copy) {
                tracing::debug!(%error, path = %copy.display(), "the saved users have no copy");
            }
            let written = write(&path).map_err(|error| {
                _ = std::fs::remove_file(&copy);
                tracing::warn!(%error, path = %path.display(), "the users cannot be saved");
                not_saved(&error)
            });
            // These fail only if the event loop has ended.
            _ = sender.send(written.map(|()| users.rules()));
            _ = waker.wake();
        });
        self.writer = Some(writer.map_err(|error| not_saved(&error))?);
        self.stage = Stage::Writing(receiver);
        Ok(())
    }

    fn finish(&mut self, result: Result<(), String>) -> SaveStep {
        self.stage = Stage::Idle;
        SaveStep::Answer(std::mem::take(&mut self.clients), result)
    }
}

impl Drop for Saving {
    fn drop(&mut self) {
        self.wait_for_file();
    }
}

impl Security {
    /// Removes the snapshot copy unless a save is in progress. Call this once the node table has stored what the
    /// file holds.
    pub(in crate::net) fn remove_copy_of_saved_users(&self, config: &Configuration) {
        if matches!(self.saving.stage, Stage::Idle) {
            // Usually there is no copy.
            _ = std::fs::remove_file(copy_path(config));
        }
    }

    /// Does the next bounded part of ACL SAVE, if one is under way.
    pub(in crate::net) fn continue_saving(
        &mut self,
        engine: &Engine,
        config: &Configuration,
        waker: &Arc<Waker>,
    ) -> Option<SaveStep> {
        let saving = &mut self.saving;
        match &mut saving.stage {
            Stage::Idle if saving.next_clients.is_empty() => None,
            Stage::Idle => {
                saving.clients = std::mem::take(&mut saving.next_clients);
                let users = self.users.iter().cloned().collect();
                let begun = aclfile(config)
                    .and_then(|path| saving.begin(users, [path, copy_path(config)], Arc::clone(waker)));
                begun.err().map(|why| saving.finish(Err(why)))
            }
            Stage::Writing(receiver) => match receiver.try_recv().ok()? {
                Ok(saved) => {
                    saving.stage = Stage::Removing { saved, after: None };
                    self.has_empty_file = false;
                    None
                }
                Err(why) => Some(saving.finish(Err(why))),
            },
            Stage::Removing { saved, after } => {
                let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
                let recorded = engine.stored().users_in_file().range::<[u8], _>((from, Bound::Unbounded));
                let names: Vec<&[u8]> = recorded.take(BATCH_SIZE).map(|(name, _)| &**name).collect();
                let gone = names.iter().filter(|name| !saved.contains_key(**name));
                let gone = gone.map(|name| ((*name).into(), None)).collect();
                // After a full batch, more names may follow.
                match names.get(BATCH_SIZE - 1) {
                    Some(last) => *after = Some((*last).into()),
                    None => saving.stage = Stage::Recording(std::mem::take(saved)),
                }
                Some(SaveStep::Record(gone))
            }
            Stage::Recording(saved) if saved.is_empty() => Some(saving.finish(Ok(()))),
            Stage::Recording(saved) => {
                let recorded = engine.stored().users_in_file();
                let batch = std::iter::from_fn(|| saved.pop_first()).take(BATCH_SIZE);
                let changed = batch.filter(|(name, rules)| recorded.get(name) != Some(rules));
                Some(SaveStep::Record(changed.map(|(name, rules)| (name, Some(rules))).collect()))
            }
        }
    }
}

fn copy_path(config: &Configuration) -> PathBuf {
    let mut path = config.path_of(config.cluster_config_file.path()).into_os_string();
    path.push(".acl-save");
    path.into()
}

/// Returns the users of a save that the previous run did not finish.
pub(super) fn interrupted_save(config: &Configuration) -> Option<UserRules> {
    // An empty copy is an unwritten one: a snapshot has at least the default user.
    let text = std::fs::read(copy_path(config)).ok().filter(|text| !text.is_empty())?;
    let mut users = Users::default();
    users.load(&text).ok()?;
    Some(users.rules())
}

fn not_saved(error: &std::io::Error) -> String {
    format!("the users cannot be saved: {}", os_text(error))
}
