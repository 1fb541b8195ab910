//! The secret of the cluster: which links are sealed with it, and what happens to them when it changes.

use std::path::Path;
use std::sync::Arc;

use mio::Registry;
use rand::TryRng as _;
use rand::rngs::SysRng;

use super::Peers;
use super::link::Link;
use crate::bus::{Admitted, BusError, ClusterMark, ClusterSecrets, FrameWriter, LinkNonce, Session};
use crate::config::{ClusterAuth, ClusterSecret, Configuration, ValueError};

/// What new links are sealed with.
#[derive(Debug)]
pub(super) struct Seal {
    secrets: Arc<ClusterSecrets>,
    /// As configured, to notice a change.
    secret: ClusterSecret,
    /// Whether nodes are refused that do not seal.
    pub(super) required: bool,
}

impl Seal {
    /// For a link that this node opens.
    pub(super) fn opening(&self, output: &mut FrameWriter) -> Box<Session> {
        Box::new(Session::opening(Arc::clone(&self.secrets), self.required, nonce(), output))
    }

    /// For a link that another node has opened.
    pub(super) fn accepting(&self) -> Box<Session> {
        Box::new(Session::accepting(Arc::clone(&self.secrets), self.required, nonce()))
    }
}

fn nonce() -> LinkNonce {
    let mut nonce = LinkNonce::default();
    SysRng.try_fill_bytes(&mut nonce).expect("the system gave random bytes when the server started");
    nonce
}

/// The secret that holds: that of the file, if one is named.
fn secret_of(config: &Configuration) -> Result<ClusterSecret, String> {
    let Some(path) = &config.cluster_secret_file else { return Ok(config.cluster_secret.clone()) };
    let path = config.path_of(path);
    read_secret(&path).map_err(|reason| format!("cluster-secret-file {}: {reason}", path.display()))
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
    /// Seals links with this secret from now on. Links that it would not have let in end, and are opened again.
    fn seal_with(&mut self, secret: ClusterSecret, auth: ClusterAuth, registry: &Registry) {
        let required = auth == ClusterAuth::Required;
        let secrets = ClusterSecrets::new(secret.secrets()).filter(|_| auth != ClusterAuth::Off);
        let seal = secrets.map(|secrets| Seal { secrets, secret, required });
        let is_same_secret = match (&self.seal, &seal) {
            (None, None) => return,
            (Some(old), Some(new)) => old.secret == new.secret,
            _ => false,
        };
        self.seal = seal;
        let stays = |link: &Link| is_same_secret && (link.is_sealed() || !required);
        let ending: Vec<u32> = self.links.iter().filter(|(_, l)| !stays(l)).map(|(slot, _)| slot).collect();
        for slot in ending {
            // What was said before is still said if the socket takes it.
            self.write(slot, registry);
            self.lose(slot, registry, "the secret of the cluster has changed");
        }
    }

    /// Whether only nodes that know the secret are heard.
    pub(in crate::net) fn is_closed(&self) -> bool {
        self.seal.as_ref().is_some_and(|seal| seal.required)
    }

    pub(super) fn is_sealing(&self) -> bool {
        self.seal.is_some()
    }

    /// Opens a frame that came on a link.
    #[cold]
    #[inline(never)]
    pub(super) fn unseal(&mut self, slot: u32, frame: &mut [u8]) -> Result<Admitted, BusError> {
        let Some(link) = self.links.get_mut(slot) else { return Ok(Admitted::Agreement) };
        let Some(session) = &mut link.session else { return Ok(Admitted::Frame) };
        let admitted = session.admit(frame, &mut link.output)?;
        // What waited for the agreement can leave, and what follows a first plain frame, too.
        if link.output.pending() > 0 {
            self.mark_dirty(slot);
        }
        Ok(admitted)
    }
}

impl Peers {
    /// Marks and seals links as this configuration wants it; what is wrong with the file that holds the secret, if something is.
    pub(in crate::net) fn seal_links(
        &mut self,
        config: &Configuration,
        registry: &Registry,
    ) -> Result<(), String> {
        let secret = secret_of(config)?;
        self.mark = ClusterMark::of(config.cluster_name.bytes());
        self.links.values_mut().for_each(|link| link.output.set_mark(self.mark));
        self.seal_with(secret, config.cluster_auth, registry);
        Ok(())
    }
}

impl Link {
    /// Whether both sides have proved that they know the secret.
    pub(super) fn is_sealed(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.is_proved())
    }
}
