//! The files that a restart needs, and the inspection that finds those which another program has *displaced*: deleted,
//! renamed, replaced or truncated. Writes to such a file still succeed, so nothing else would notice.
//!
//! The owner of a file adds it, and removes it before it deletes or replaces it. Inspections block on the disk, and so run
//! on other threads than the event loop:
//!
//! * after each sync of a log or base, before that counts (`tracked_files.rs`);
//! * after a change in a directory (`watch.rs`);
//! * with the measurements of the free space, for changes that the system does not report;
//! * when the append-only file is closed.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::Wake;
use super::fingerprint::Fingerprint;
use super::watch::Watch;

/// The least time between two inspections of all files.
const MIN_PAUSE: Duration = Duration::from_millis(250);
/// The pause is at least this many times as long as the last inspection, since there can be thousands of segments.
const PAUSE_FACTOR: u32 = 50;

/// What a file is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// A base or a log. One that is displaced makes all of them useless, even if it comes back.
    Records,
    UnfinishedBase,
    Segment,
    Lock,
    /// The mark of a live AOF.
    Mark,
    NodeTable,
}

const ROLES: [Role; 6] =
    [Role::Records, Role::UnfinishedBase, Role::Segment, Role::Lock, Role::Mark, Role::NodeTable];

/// The files of one process.
pub(crate) struct Inventory {
    /// One table for each role. No lock is held during a system call.
    tables: [Mutex<Table>; ROLES.len()],
    /// Whether a file was found displaced since the event loop last asked.
    has_news: AtomicBool,
    wake: Wake,
    watch: OnceLock<Watch>,
    /// When the pause after the last inspection of all files ends.
    pause_until: Mutex<Instant>,
}

#[derive(Default)]
struct Table {
    items: BTreeMap<PathBuf, Arc<Item>>,
    displaced: usize,
}

impl Table {
    fn set_displaced(&mut self, item: &Item, is_displaced: bool) {
        let was_displaced = item.is_displaced.swap(is_displaced, Ordering::SeqCst);
        self.displaced = self.displaced + usize::from(is_displaced) - usize::from(was_displaced);
    }

    fn displace_all(&mut self) {
        self.items.values().for_each(|item| item.is_displaced.store(true, Ordering::SeqCst));
        self.displaced = self.items.len();
    }
}

/// One file of the inventory.
#[derive(Debug)]
pub(crate) struct Item {
    pub(super) path: PathBuf,
    /// The device and the inode.
    id: (u64, u64),
    /// Whether a copy in its place will not do, because this process writes to the file or locks it.
    needs_identity: bool,
    /// Keeps the contents of a segment readable after it is deleted.
    pub(super) kept: OnceLock<Arc<File>>,
    is_displaced: AtomicBool,
    state: Mutex<State>,
}

#[derive(Clone, Copy, Debug)]
struct State {
    fingerprint: Fingerprint,
    /// Counts the changes that this process has made in place. An inspection that spans one proves nothing.
    version: u64,
    /// The stamp with which the file last matched.
    matched: Stamp,
}

/// The inode, the length and the time of the last change. While they stay the same, a file is not read again.
type Stamp = (u64, u64, i64, i64);

fn stamp(file: &Metadata) -> Stamp {
    (file.ino(), file.len(), file.ctime(), file.ctime_nsec())
}

impl Item {
    pub(super) fn is_displaced(&self) -> bool {
        self.is_displaced.load(Ordering::SeqCst)
    }

    pub(super) fn is_same_file(&self, found: &Metadata) -> bool {
        self.id == (found.dev(), found.ino())
    }

    pub(super) fn fingerprint(&self) -> Fingerprint {
        self.state.lock().fingerprint
    }

    /// Records that these bytes were written at the end of the file.
    pub(super) fn append(&self, bytes: &[u8]) {
        self.state.lock().fingerprint.append(bytes);
    }

    /// Call this before the file is overwritten in place, or truncated to `len`.
    pub(super) fn expect_change(&self, len: u64) {
        let mut state = self.state.lock();
        state.fingerprint.forget_tail(len);
        state.version += 1;
    }

    /// Returns whether the file is in its place, or `None` if that cannot be told now. `open` is a handle to it.
    fn inspect(&self, open: Option<&File>) -> Option<bool> {
        let before = *self.state.lock();
        let found = match self.find(&before, open) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => None,
            found => found.ok()?,
        };
        let mut state = self.state.lock();
        if state.version != before.version {
            return None;
        }
        if let Some(stamp) = found {
            state.matched = stamp;
            state.fingerprint.note_match(&before.fingerprint);
        }
        Some(found.is_some())
    }

    /// Returns the stamp of the file at the path, if that is the expected one.
    fn find(&self, expected: &State, open: Option<&File>) -> io::Result<Option<Stamp>> {
        let (found, fingerprint) = (fs::metadata(&self.path)?, &expected.fingerprint);
        if found.len() < fingerprint.len || (self.needs_identity && !self.is_same_file(&found)) {
            return Ok(None);
        }
        let matches = match open.filter(|_| self.is_same_file(&found)) {
            _ if fingerprint.len == 0 || stamp(&found) == expected.matched => true,
            Some(file) => fingerprint.matches(file)?,
            None => found.is_file() && fingerprint.matches(&File::open(&self.path)?)?,
        };
        Ok(matches.then(|| stamp(&found)))
    }
}

impl Inventory {
    /// Creates an empty inventory, which calls `wake` when it finds a file displaced.
    pub(crate) fn start(wake: Wake) -> Arc<Inventory> {
        let inventory = Arc::new(Inventory {
            tables: Default::default(),
            has_news: AtomicBool::new(false),
            wake,
            watch: OnceLock::new(),
            pause_until: Mutex::new(Instant::now()),
        });
        let watched = Arc::clone(&inventory);
        let on_change = move || {
            // The pause also lets a program that deletes many files finish before the node writes any.
            let left = watched.pause_until.lock().saturating_duration_since(Instant::now());
            std::thread::sleep(left.max(MIN_PAUSE));
            watched.inspect_all();
        };
        match Watch::start(on_change) {
            Ok(watch) => _ = inventory.watch.set(watch),
            Err(error) => tracing::info!(%error, "files are inspected only while the node is active"),
        }
        inventory
    }

    fn table(&self, role: Role) -> parking_lot::MutexGuard<'_, Table> {
        self.tables[role as usize].lock()
    }

    /// Adds `file` as it is now, in place of any item with this path.
    pub(crate) fn add(&self, role: Role, path: &Path, file: &File) -> io::Result<Arc<Item>> {
        let found = file.metadata()?;
        // The contents of the lock file do not matter.
        let len = if role == Role::Lock { 0 } else { found.len() };
        let is_log = path.extension().is_some_and(|extension| extension == "log");
        let state = State { fingerprint: Fingerprint::read(file, len)?, version: 0, matched: stamp(&found) };
        let item = Arc::new(Item {
            path: path.to_owned(),
            id: (found.dev(), found.ino()),
            needs_identity: is_log || matches!(role, Role::UnfinishedBase | Role::Lock | Role::NodeTable),
            kept: OnceLock::new(),
            is_displaced: AtomicBool::new(false),
            state: Mutex::new(state),
        });
        self.remove(role, path);
        self.table(role).items.insert(path.to_owned(), Arc::clone(&item));
        self.watch.get().zip(path.parent()).into_iter().for_each(|(watch, dir)| watch.add(dir));
        Ok(item)
    }

    /// Stops tracking a file, and returns its item.
    pub(crate) fn remove(&self, role: Role, path: &Path) -> Option<Arc<Item>> {
        let mut table = self.table(role);
        let item = table.items.remove(path)?;
        table.displaced -= usize::from(item.is_displaced());
        Some(item)
    }

    pub(super) fn get(&self, role: Role, path: &Path) -> Option<Arc<Item>> {
        self.table(role).items.get(path).cloned()
    }

    pub(super) fn items(&self, role: Role) -> Vec<Arc<Item>> {
        self.table(role).items.values().cloned().collect()
    }

    pub(super) fn count(&self, role: Role) -> usize {
        self.table(role).items.len()
    }

    /// Whether an inspection has found a file of this role displaced.
    pub(crate) fn has_displaced(&self, role: Role) -> bool {
        self.table(role).displaced > 0
    }

    /// Returns whether a file was found displaced since the last call.
    #[inline]
    pub(crate) fn take_news(&self) -> bool {
        self.has_news.load(Ordering::Relaxed) && self.has_news.swap(false, Ordering::SeqCst)
    }

    /// Inspects all files, unless that was done a moment ago.
    pub(crate) fn inspect_if_due(&self) {
        if Instant::now() >= *self.pause_until.lock() {
            self.inspect_all();
        }
    }

    pub(crate) fn inspect_all(&self) {
        let begin = Instant::now();
        ROLES.into_iter().for_each(|role| self.inspect(role, None));
        *self.pause_until.lock() = Instant::now() + begin.elapsed() * PAUSE_FACTOR;
    }

    /// Inspects the files of one role. `open` is a handle to one of them, which saves opening it.
    pub(crate) fn inspect(&self, role: Role, open: Option<(&Item, &File)>) {
        let is_final = matches!(role, Role::Records | Role::UnfinishedBase);
        let mut displaced = Vec::new();
        for item in self.items(role).into_iter().filter(|item| !(is_final && item.is_displaced())) {
            let file = open.filter(|(opened, _)| std::ptr::eq(*opened, &*item)).map(|(_, file)| file);
            let Some(is_in_place) = item.inspect(file) else { continue };
            let mut table = self.table(role);
            // Its owner may have removed it meanwhile.
            let is_tracked = table.items.get(&item.path).is_some_and(|known| Arc::ptr_eq(known, &item));
            if is_tracked && is_in_place == item.is_displaced() && !(is_final && is_in_place) {
                match role {
                    // In one step, because the inspection after a sync skips the files that are known to be displaced.
                    Role::Records => table.displace_all(),
                    _ => table.set_displaced(&item, !is_in_place),
                }
                drop(table);
                displaced.extend((!is_in_place).then_some(item));
            }
        }
        let Some(first) = displaced.first() else { return };
        if role == Role::Records {
            self.table(Role::UnfinishedBase).displace_all();
        }
        tracing::error!(
            file = %first.path.display(),
            files = displaced.len(),
            "another program has deleted, replaced or truncated a file of this node"
        );
        self.announce();
    }

    /// Counts all bases and logs as displaced, so that none is written any more.
    pub(super) fn give_up_records(&self) {
        self.table(Role::Records).displace_all();
        self.table(Role::UnfinishedBase).displace_all();
        self.announce();
    }

    fn announce(&self) {
        self.has_news.store(true, Ordering::SeqCst);
        (self.wake)();
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::*;

    /// Whether a log of 200 bytes counts as displaced after `change`, and after 100 more were appended to it.
    fn is_displaced_by(name: &str, change: impl FnOnce(&Path, &File, &Item)) -> bool {
        let path = std::env::temp_dir().join(format!("disque-inventory-{}-{name}.log", std::process::id()));
        fs::write(&path, [1; 200]).unwrap();
        let file = File::options().read(true).write(true).open(&path).unwrap();
        let inventory = Inventory::start(Box::new(|| {}));
        let item = inventory.add(Role::Records, &path, &file).unwrap();
        change(&path, &file, &item);
        file.write_all_at(&[2; 100], item.fingerprint().len).unwrap();
        item.append(&[2; 100]);
        inventory.inspect_all();
        let is_displaced = inventory.has_displaced(Role::Records);
        inventory.remove(Role::Records, &path);
        let _ = fs::remove_file(path);
        is_displaced
    }

    #[test]
    fn a_truncation_is_found_although_a_later_write_has_restored_the_length() {
        assert!(is_displaced_by("emptied", |_, file, _| file.set_len(0).unwrap()));
        assert!(is_displaced_by("cut", |_, file, _| file.set_len(199).unwrap()));
    }

    #[test]
    fn changes_by_the_owner_and_of_the_mode_displace_nothing() {
        assert!(!is_displaced_by("own", |_, file, item| {
            item.expect_change(150);
            file.set_len(150).unwrap();
        }));
        assert!(!is_displaced_by("mode", |path, _, _| {
            fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o640)).unwrap();
        }));
    }
}
