//! Reloads the TLS files when they change.
//!
//! Files are polled by path, so a change is noticed however it is made: in place, by rename, or by swapping a symbolic link
//! as Kubernetes does. A failed reload is retried, since the certificate and its key may change one after the other.

use std::os::unix::fs::MetadataExt as _;

use crate::config::Configuration;
use crate::net::peers::Peers;
use crate::net::reactor::Reactor;
use crate::net::security::Security;
use crate::types::{Millis, UnixMillis};

/// Device, inode, size and change time of each file; `None` for one that is missing.
pub(super) type Fingerprint = [Option<(u64, u64, u64, i64, i64)>; 3];

pub(super) fn fingerprint(config: &Configuration) -> Fingerprint {
    [&config.tls_cert_file, &config.tls_key_file, &config.tls_ca_cert_file].map(|path| {
        let file = std::fs::metadata(config.path_of(path.as_ref()?)).ok()?;
        Some((file.dev(), file.ino(), file.size(), file.ctime(), file.ctime_nsec()))
    })
}

/// How often the log repeats that the certificate in use has expired.
const EXPIRY_LOG_INTERVAL: Millis = Millis(3_600_000);

/// The state of polling the TLS files for changes.
#[derive(Debug, Default)]
pub(super) struct Watch {
    checked_at: UnixMillis,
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

    /// Reloads the TLS files if a check is due and they have changed. Returns true if a reload was attempted.
    pub(in crate::net) fn watch_certificates(
        &mut self,
        config: &Configuration,
        peers: &mut Peers,
        reactor: &Reactor,
    ) -> bool {
        let now = reactor.now();
        if self.next_certificate_check(config).is_none_or(|due| due > now) {
            return false;
        }
        self.certificates.watch.checked_at = now;
        let has_changed =
            self.certificates.loaded.as_ref().is_some_and(|loaded| loaded.files != fingerprint(config));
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
