//! Reloads the TLS files when they change.
//!
//! Files are polled by path, so a change is noticed however it is made: in place, by rename, or by swapping a symbolic link
//! as Kubernetes does. A failed reload is retried, since the certificate and its key may change one after the other.
//!
//! A thread polls them, because their file system may hang.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::mpsc::Receiver;

use crate::config::Configuration;
use crate::net::peers::Peers;
use crate::net::reactor::Reactor;
use crate::net::security::Security;
use crate::net::security::saving::in_thread;
use crate::types::{Millis, UnixMillis};

/// Device, inode, size and change time of each file; `None` for one that is missing.
pub(super) type Fingerprint = [Option<(u64, u64, u64, i64, i64)>; 3];

pub(super) fn fingerprint(config: &Configuration) -> Fingerprint {
    fingerprint_of(paths(config))
}

fn paths(config: &Configuration) -> [Option<PathBuf>; 3] {
    [&config.tls_cert_file, &config.tls_key_file, &config.tls_ca_cert_file]
        .map(|path| Some(config.path_of(path.as_ref()?)))
}

fn fingerprint_of(paths: [Option<PathBuf>; 3]) -> Fingerprint {
    paths.map(|path| {
        let file = std::fs::metadata(path?).ok()?;
        Some((file.dev(), file.ino(), file.size(), file.ctime(), file.ctime_nsec()))
    })
}

/// How often the log repeats that the certificate in use has expired.
const EXPIRY_LOG_INTERVAL: Millis = Millis(3_600_000);

/// The state of polling the TLS files for changes.
#[derive(Debug, Default)]
pub(super) struct Watch {
    checked_at: UnixMillis,
    /// The result of the poll that is running.
    poll: Option<Receiver<Fingerprint>>,
    /// The last error that was logged.
    failure: Option<String>,
    reminded_at: UnixMillis,
}

impl Security {
    /// Returns when the TLS files are next checked, or `None` if they are not watched.
    pub(in crate::net::security) fn next_certificate_check(
        &self,
        config: &Configuration,
    ) -> Option<UnixMillis> {
        let interval = config.tls_reload_interval.millis();
        (self.certificates.loaded.is_some() && interval > Millis(0))
            .then(|| self.certificates.watch.checked_at + interval)
    }

    /// Polls the TLS files if that is due, and reloads them if a poll has found a change. Returns true if a reload was attempted.
    pub(in crate::net) fn watch_certificates(
        &mut self,
        config: &Configuration,
        peers: &mut Peers,
        reactor: &Reactor,
    ) -> bool {
        let now = reactor.now();
        if self.next_certificate_check(config).is_some_and(|due| due <= now) {
            let (watch, paths) = (&mut self.certificates.watch, paths(config));
            let begin = || Some(in_thread(reactor.waker(), move || fingerprint_of(paths)).ok()?.1);
            (watch.checked_at, watch.poll) = (now, watch.poll.take().or_else(begin));
        }
        let Some(files) = self.certificates.watch.poll.as_ref().and_then(|poll| poll.try_recv().ok()) else {
            return false;
        };
        self.certificates.watch.poll = None;
        let has_changed = self.certificates.loaded.as_ref().is_some_and(|loaded| loaded.files != files);
        if has_changed {
            let failure = self.load_certificates(config, peers, reactor.registry()).err();
            match &failure {
                None => tracing::info!("the TLS files have changed and were reloaded"),
                Some(error) if failure != self.certificates.watch.failure => {
                    tracing::error!(%error, "the TLS files have changed but cannot be used; the old ones stay in use");
                }
                Some(_) => {}
            }
            self.certificates.watch.failure = failure;
        }
        if let Some(expired) = self.certificate_expiry().filter(|expiry| expiry.at < super::wall_clock())
            && now.since(self.certificates.watch.reminded_at) >= EXPIRY_LOG_INTERVAL
        {
            self.certificates.watch.reminded_at = now;
            tracing::error!("the certificate in use has expired; renew {}", expired.file.name());
        }
        has_changed
    }
}
