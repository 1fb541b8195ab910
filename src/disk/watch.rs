//! Reports that another program may have changed the files of a directory, with a thread that sleeps until then. It uses
//! inotify, and does nothing on other systems than Linux.

use std::io;
use std::path::Path;

/// The watched directories. The thread runs until the process ends.
pub(super) struct Watch {
    #[cfg(target_os = "linux")]
    inotify: std::sync::Arc<std::os::fd::OwnedFd>,
}

#[cfg(target_os = "linux")]
impl Watch {
    /// Starts the thread, which calls `on_change` after one or more changes.
    pub(super) fn start(on_change: impl Fn() + Send + 'static) -> io::Result<Watch> {
        use rustix::fs::inotify::{CreateFlags, init};
        let inotify = std::sync::Arc::new(init(CreateFlags::CLOEXEC)?);
        let events = std::sync::Arc::clone(&inotify);
        std::thread::Builder::new().name("file-watch".to_owned()).spawn(move || {
            let mut buffer = [0_u8; 16 << 10];
            while rustix::io::retry_on_intr(|| rustix::io::read(&*events, &mut buffer[..])).is_ok() {
                on_change();
            }
        })?;
        Ok(Watch { inotify })
    }

    /// Watches a directory, unless it is watched already. After an error, only the other inspections cover it.
    pub(super) fn add(&self, dir: &Path) {
        use rustix::fs::inotify::{WatchFlags, add_watch};
        // `MODIFY` would report each write to the log. A program that truncates a file also closes it.
        let changes = WatchFlags::DELETE | WatchFlags::MOVE | WatchFlags::MOVE_SELF | WatchFlags::CLOSE_WRITE;
        let _ = add_watch(&*self.inotify, dir, changes);
    }
}

#[cfg(not(target_os = "linux"))]
impl Watch {
    pub(super) fn start(_: impl Fn() + Send + 'static) -> io::Result<Watch> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn add(&self, _: &Path) {}
}
