//! Detects crash loops with a marker file that a cluster member creates when it starts, and removes when it stops.
//! Other nodes avoid a node in a crash loop, for replicas and as a coordinator.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A process that crashes within this time after a restart is in a crash loop.
pub const CRASH_LOOP_WINDOW: Duration = Duration::from_secs(60);

/// The marker file, whose modification time is the start of the process.
///
/// Errors are ignored: without the marker, a node in a crash loop is merely not avoided.
pub(in crate::net) struct StartMarker(PathBuf);

impl StartMarker {
    /// Returns the marker that belongs to the node table at `nodes_path`. The caller must have locked that table.
    pub(in crate::net) fn beside(nodes_path: &Path) -> StartMarker {
        let mut path = nodes_path.as_os_str().to_owned();
        path.push(".started");
        StartMarker(path.into())
    }

    /// Records the start of this process. Returns whether the previous one crashed soon after its own start.
    pub(in crate::net) fn record_start(&self) -> bool {
        let previous_start = fs::metadata(&self.0).and_then(|file| file.modified());
        let _ = fs::remove_file(&self.0);
        let _ = fs::write(&self.0, b"");
        previous_start.is_ok_and(|time| time.elapsed().is_ok_and(|age| age < CRASH_LOOP_WINDOW))
    }

    /// Records that this process shuts down cleanly.
    pub(in crate::net) fn record_stop(&self) {
        let _ = fs::remove_file(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn only_a_crash_soon_after_a_start_is_a_crash_loop() {
        let nodes_path = std::env::temp_dir().join(format!("disque-start-marker-{}", std::process::id()));
        let marker = StartMarker::beside(&nodes_path);
        assert!(!marker.record_start(), "the first start");
        assert!(marker.record_start(), "after an early crash");
        marker.record_stop();
        assert!(!marker.record_start(), "after a shutdown");
        let file = fs::File::options().write(true).open(&marker.0).unwrap();
        file.set_modified(SystemTime::now() - CRASH_LOOP_WINDOW).unwrap();
        assert!(!marker.record_start(), "after a late crash");
        marker.record_stop();
    }
}
