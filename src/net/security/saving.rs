//! ACL SAVE and ACL LOAD, without stalling the event loop. They run one at a time, and threads do their I/O.
//!
//! The node table (`nodes.conf`) keeps a record of the users that `aclfile` held when it was last read or
//! saved. The next start compares the file with that record to find the lines that an operator has edited.
//!
//! A save has three stages. A thread writes a snapshot of the users to the file. The users that the snapshot
//! lacks are then removed from the record, and those that it has are recorded, one batch per event-loop
//! iteration. The clients are answered once the node table is stored.
//!
//! Until the record is stored, a copy of the snapshot is kept next to the node table. A start after a crash
//! reads the copy. Without it, the saved lines would count as edits, and would undo the changes made after
//! the snapshot.

use std::collections::VecDeque;
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::thread::{self, JoinHandle};

use mio::Waker;

use super::Security;
use super::users::{UsersFile, aclfile, read_users};
use crate::acl::{User, Users};
use crate::config::Configuration;
use crate::engine::{ChangedUser, ClientId, Engine, UserRules, UsersChange};
use crate::net::durable;
use crate::net::process::os_text;
use crate::types::{Millis, UnixMillis};

/// How many users one iteration compares with the record of the file.
const BATCH_SIZE: usize = 500;
/// How often a save checks whether the node table is stored.
const STORE_CHECK_INTERVAL: Millis = Millis(2);

pub(in crate::net) const TABLE_NOT_SAVED: &str =
    "The change holds, but the node table cannot be saved; the log says why";

/// The save in progress, and the clients that wait for the next one.
#[derive(Default)]
pub(super) struct Saving {
    stage: Stage,
    /// The clients that wait for the save in progress.
    clients: Vec<ClientId>,
    /// The clients that sent ACL SAVE after the current snapshot was taken.
    next_clients: Vec<ClientId>,
    /// The clients that wait for their ACL LOAD to begin.
    loaders: VecDeque<ClientId>,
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
    /// Waits until the node table is stored, and checks that next at this time.
    Storing(UnixMillis),
    /// Waits for the thread that removes the copy of the snapshot.
    Cleaning(Receiver<()>),
    /// Waits for the thread that reads the file for this client's ACL LOAD.
    Reading(ClientId, Receiver<Result<UsersFile, String>>),
}

/// What the server must do for a save or a load.
pub(in crate::net) enum SaveStep {
    /// Pass the file's new contents for these users to the engine.
    Record(Vec<ChangedUser>),
    /// Answer these clients.
    Answer(Vec<ClientId>, Result<(), String>),
    /// Make the change of this client's ACL LOAD, or refuse it.
    Load(ClientId, Result<UsersChange, String>),
}

impl Saving {
    pub(super) fn request(&mut self, client: ClientId) {
        self.next_clients.push(client);
    }

    pub(super) fn request_load(&mut self, client: ClientId) {
        self.loaders.push_back(client);
    }

    /// Returns when there is something to do. Time 0 means at once. The threads wake the loop by themselves.
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        match self.stage {
            Stage::Idle if self.next_clients.is_empty() && self.loaders.is_empty() => None,
            Stage::Writing(_) | Stage::Cleaning(_) | Stage::Reading(..) => None,
            Stage::Idle | Stage::Removing { .. } | Stage::Recording(_) => Some(UnixMillis(0)),
            Stage::Storing(at) => Some(at),
        }
    }

    /// Starts the thread that writes `users` to `copy`, and then to the ACL file at `path`.
    fn begin(
        &mut self,
        users: Vec<Arc<User>>,
        [path, copy]: [PathBuf; 2],
        waker: &Arc<Waker>,
    ) -> Result<(), String> {
        let begun = in_thread(waker, move || {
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
            written.map(|()| users.rules())
        });
        let (writer, receiver) = begun.map_err(|error| not_saved(&error))?;
        (self.writer, self.stage) = (Some(writer), Stage::Writing(receiver));
        Ok(())
    }

    /// Starts the thread that reads the file for the next ACL LOAD, if there is one.
    fn begin_load(
        &mut self,
        engine: &Engine,
        config: &Configuration,
        waker: &Arc<Waker>,
    ) -> Option<SaveStep> {
        let client = self.loaders.pop_front()?;
        let last_read = engine.stored().users_in_file().clone();
        let begun = aclfile(config).and_then(|path| {
            in_thread(waker, move || read_users(&path, &last_read)).map_err(|error| os_text(&error))
        });
        match begun {
            Ok((_, receiver)) => self.stage = Stage::Reading(client, receiver),
            Err(why) => return Some(SaveStep::Load(client, Err(why))),
        }
        None
    }

    /// Starts to remove the copy of the snapshot, once the node table is stored.
    fn check_storing(
        &mut self,
        now: UnixMillis,
        is_stored: Option<bool>,
        copy: PathBuf,
        waker: &Arc<Waker>,
    ) -> Option<SaveStep> {
        self.stage = match is_stored {
            None => Stage::Storing(now + STORE_CHECK_INTERVAL),
            Some(false) => return Some(self.finish(Err(TABLE_NOT_SAVED.to_owned()))),
            Some(true) => match in_thread(waker, move || _ = std::fs::remove_file(copy)) {
                Ok((_, receiver)) => Stage::Cleaning(receiver),
                // The next start removes the copy.
                Err(_) => return Some(self.finish(Ok(()))),
            },
        };
        None
    }

    fn finish(&mut self, result: Result<(), String>) -> SaveStep {
        self.stage = Stage::Idle;
        SaveStep::Answer(std::mem::take(&mut self.clients), result)
    }
}

impl Drop for Saving {
    /// Waits for the writer thread. The file may be written in place, so it can be incomplete until then.
    fn drop(&mut self) {
        // A panic in any thread ends the process.
        _ = self.writer.take().map(JoinHandle::join);
    }
}

impl Security {
    /// Whether an ACL SAVE or ACL LOAD is under way or waits to begin.
    #[inline]
    pub(in crate::net) fn uses_aclfile(&self) -> bool {
        !matches!(self.saving.stage, Stage::Idle) || self.saving.next_deadline().is_some()
    }

    /// Whether an ACL SAVE or ACL LOAD can make the file differ from the engine's record of it. Their last stages cannot.
    pub(super) fn may_change_aclfile(&self) -> bool {
        let Saving { stage, next_clients, loaders, .. } = &self.saving;
        let is_recorded = matches!(stage, Stage::Idle | Stage::Storing(_) | Stage::Cleaning(_));
        !(is_recorded && next_clients.is_empty() && loaders.is_empty())
    }

    /// Does the next bounded part of ACL SAVE or ACL LOAD, if one is under way. `is_stored` says whether the node table
    /// has all changes, and is `None` while it is being saved.
    pub(in crate::net) fn continue_saving(
        &mut self,
        engine: &Engine,
        config: &Configuration,
        waker: &Arc<Waker>,
        now: UnixMillis,
        is_stored: Option<bool>,
    ) -> Option<SaveStep> {
        let saving = &mut self.saving;
        match &mut saving.stage {
            Stage::Idle if saving.next_clients.is_empty() => saving.begin_load(engine, config, waker),
            Stage::Reading(client, receiver) => {
                let (client, file) = (*client, receiver.try_recv().ok()?);
                // The load replaces the record of the file, which outdates the copy of an earlier save.
                saving.stage = if file.is_ok() { Stage::Storing(now) } else { Stage::Idle };
                Some(SaveStep::Load(client, file.and_then(|file| self.change_for_load(file, engine, config))))
            }
            Stage::Storing(_) => saving.check_storing(now, is_stored, copy_path(config), waker),
            Stage::Cleaning(receiver) => receiver.try_recv().ok().map(|()| saving.finish(Ok(()))),
            Stage::Idle => {
                saving.clients = std::mem::take(&mut saving.next_clients);
                let users = self.users.iter().cloned().collect();
                let begun =
                    aclfile(config).and_then(|path| saving.begin(users, [path, copy_path(config)], waker));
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
            Stage::Recording(saved) if saved.is_empty() => {
                saving.stage = Stage::Storing(now);
                None
            }
            Stage::Recording(saved) => {
                let recorded = engine.stored().users_in_file();
                let batch = std::iter::from_fn(|| saved.pop_first()).take(BATCH_SIZE);
                let changed = batch.filter(|(name, rules)| recorded.get(name) != Some(rules));
                Some(SaveStep::Record(changed.map(|(name, rules)| (name, Some(rules))).collect()))
            }
        }
    }
}

/// Runs blocking work in a new thread, which sends its result and wakes the event loop.
pub(super) fn in_thread<T: Send + 'static>(
    waker: &Arc<Waker>,
    work: impl FnOnce() -> T + Send + 'static,
) -> std::io::Result<(JoinHandle<()>, Receiver<T>)> {
    let (waker, (sender, receiver)) = (Arc::clone(waker), mpsc::channel());
    let thread = thread::Builder::new().name("security-files".to_owned()).spawn(move || {
        // These fail only if the event loop has ended.
        _ = sender.send(work());
        _ = waker.wake();
    })?;
    Ok((thread, receiver))
}

/// Removes the copy of an interrupted save. Call this at startup, once the node table has stored what the file holds.
pub(in crate::net) fn remove_interrupted_save(config: &Configuration) {
    // Usually there is no copy.
    _ = std::fs::remove_file(copy_path(config));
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
