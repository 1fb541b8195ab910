//! Applies `cluster-secret`: sets up authenticated encryption ("sealing") on new links, and closes the existing
//! links that a changed secret no longer allows. The cryptography is in [`Session`].

use std::path::Path;
use std::sync::Arc;

use mio::Registry;
use rand::TryRng as _;
use rand::rngs::SysRng;

use super::Peers;
use super::link::Link;
use crate::bus::{Admitted, BusError, ClusterMark, ClusterSecrets, FrameWriter, LinkNonce, Session};
use crate::config::{ClusterAuth, ClusterSecret, Configuration, ValueError};
use crate::net::secret_path::shown_secret_path;

/// The settings for the authenticated encryption of new links.
#[derive(Debug)]
pub(super) struct LinkEncryption {
    secrets: Arc<ClusterSecrets>,
    /// The configured value, kept to detect a change.
    secret: ClusterSecret,
    /// Whether nodes that do not authenticate are refused.
    pub(super) required: bool,
}

impl LinkEncryption {
    /// Starts the session of an outgoing link.
    pub(super) fn opening(&self, output: &mut FrameWriter) -> Box<Session> {
        Box::new(Session::opening(Arc::clone(&self.secrets), self.required, nonce(), output))
    }

    /// Starts the session of an incoming link.
    pub(super) fn accepting(&self) -> Box<Session> {
        Box::new(Session::accepting(Arc::clone(&self.secrets), self.required, nonce()))
    }
}

/// Returns the random number that this side contributes to a link's handshake.
fn nonce() -> LinkNonce {
    let mut nonce = LinkNonce::default();
    SysRng.try_fill_bytes(&mut nonce).expect("the system gave random bytes when the server started");
    nonce
}

/// Returns the secret in effect: the contents of `cluster-secret-file` if that is set, otherwise `cluster-secret`.
pub(in crate::net) fn secret_of(config: &Configuration) -> Result<ClusterSecret, String> {
    let Some(given) = &config.cluster_secret_file else { return Ok(config.cluster_secret.clone()) };
    let path = config.path_of(given);
    read_secret(&path)
        .map_err(|reason| format!("cluster-secret-file {}: {reason}", shown_secret_path(given, &path)))
}

fn read_secret(path: &Path) -> Result<ClusterSecret, String> {
    let text = std::fs::read(path).map_err(|error| crate::net::process::os_text(&error))?;
    match ClusterSecret::of_file(&text) {
        Ok(secret) => Ok(secret),
        Err(ValueError::Expected(expected)) => Err(format!("must hold {expected}")),
        Err(error) => Err(error.to_string()),
    }
}

impl Peers {
    /// Uses this secret from now on. Closes the links that it would not have admitted, which are then reopened.
    fn set_secret(&mut self, secret: ClusterSecret, auth: ClusterAuth, registry: &Registry) {
        let required = auth == ClusterAuth::Required;
        let secrets = ClusterSecrets::new(secret.secrets()).filter(|_| auth != ClusterAuth::Off);
        let encryption = secrets.map(|secrets| LinkEncryption { secrets, secret, required });
        let is_same_secret = match (&self.encryption, &encryption) {
            (None, None) => return,
            (Some(old), Some(new)) => old.secret == new.secret,
            _ => false,
        };
        self.encryption = encryption;
        let stays = |link: &Link| is_same_secret && (link.is_authenticated() || !required);
        let ending: Vec<u32> = self.links.iter().filter(|(_, l)| !stays(l)).map(|(slot, _)| slot).collect();
        for slot in ending {
            // Send as much of the pending output as the socket accepts.
            self.write(slot, registry);
            self.drop_link(slot, registry, "the secret of the cluster has changed");
        }
    }

    /// Whether only nodes that know the secret are accepted.
    pub(in crate::net) fn requires_secret(&self) -> bool {
        self.encryption.as_ref().is_some_and(|encryption| encryption.required)
    }

    pub(super) fn has_secret(&self) -> bool {
        self.encryption.is_some()
    }

    /// Authenticates and decrypts a received frame in place.
    #[cold]
    #[inline(never)]
    pub(super) fn decrypt(&mut self, slot: u32, frame: &mut [u8]) -> Result<Admitted, BusError> {
        // `Agreement` stands for a handshake frame, which the caller does not decode. That also suits a closed link.
        let Some(link) = self.links.get_mut(slot) else { return Ok(Admitted::Agreement) };
        let Some(session) = &mut link.session else { return Ok(Admitted::Frame) };
        let admitted = session.admit(frame, &mut link.output)?;
        // Output may have been waiting for the key agreement, or for the peer's first unencrypted frame.
        if link.output.pending() > 0 {
            self.mark_dirty(slot);
        }
        Ok(admitted)
    }
}

impl Peers {
    /// Applies the configured cluster name and secret to all links. Fails if the secret file is unreadable or
    /// invalid.
    pub(in crate::net) fn apply_secret(
        &mut self,
        config: &Configuration,
        registry: &Registry,
    ) -> Result<(), String> {
        let secret = secret_of(config)?;
        self.mark = ClusterMark::of(config.cluster_name.bytes());
        self.links.values_mut().for_each(|link| link.output.set_mark(self.mark));
        self.set_secret(secret, config.cluster_auth, registry);
        Ok(())
    }
}

impl Link {
    /// Whether both sides have proved that they know the secret.
    pub(super) fn is_authenticated(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.is_proved())
    }
}
