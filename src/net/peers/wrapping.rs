//! `tls-cluster`: which links carry their frames through TLS, and what happens to them when that changes.
//!
//! A node never falls back to a plain link by itself, so nobody in between can make it.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use mio::Registry;
use rustls::{ClientConfig, ClientConnection, ServerConfig, ServerConnection};

use super::Peers;
use super::link::{Link, Side};
use crate::config::TlsCluster;
use crate::tunnel::Tunnel;

/// The first byte of TLS. Frames begin with a letter.
const HANDSHAKE: u8 = 0x16;

/// What new links are encrypted with.
#[derive(Debug)]
pub(in crate::net) struct LinkTls {
    pub(in crate::net) mode: TlsCluster,
    pub(in crate::net) accepting: Arc<ServerConfig>,
    pub(in crate::net) opening: Arc<ClientConfig>,
}

/// How the frames of a link travel.
#[derive(Debug)]
pub(super) enum Wrapping {
    Plain,
    /// The first byte of the node that opened the link will tell.
    Unknown(Arc<ServerConfig>),
    Tls(Box<Tunnel>),
}

impl Wrapping {
    /// For a link that this node opens.
    pub(super) fn opening(tls: Option<&LinkTls>, to: IpAddr) -> io::Result<Wrapping> {
        let Some(tls) = tls.filter(|tls| tls.mode >= TlsCluster::Connect) else { return Ok(Wrapping::Plain) };
        let connection =
            ClientConnection::new(Arc::clone(&tls.opening), to.into()).map_err(io::Error::other)?;
        Ok(Wrapping::Tls(Box::new(Tunnel::new(connection))))
    }

    /// For a link that another node has opened.
    pub(super) fn accepting(tls: Option<&LinkTls>) -> io::Result<Wrapping> {
        match tls {
            None => Ok(Wrapping::Plain),
            Some(tls) if tls.mode == TlsCluster::Yes => Wrapping::serving(&tls.accepting),
            Some(tls) => Ok(Wrapping::Unknown(Arc::clone(&tls.accepting))),
        }
    }

    fn serving(config: &Arc<ServerConfig>) -> io::Result<Wrapping> {
        let connection = ServerConnection::new(Arc::clone(config)).map_err(io::Error::other)?;
        Ok(Wrapping::Tls(Box::new(Tunnel::new(connection))))
    }
}

impl Link {
    /// Reads bytes of frames, as from a socket.
    pub(super) fn read_unwrapped(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match &mut self.wrapping {
            Wrapping::Plain => io::Read::read(&mut self.stream, buf),
            Wrapping::Tls(tunnel) => {
                let read = tunnel.fill(&mut self.stream, buf);
                self.hung_up |= tunnel.has_ended();
                read
            }
            Wrapping::Unknown(config) => {
                let mut first = [0];
                self.stream.peek(&mut first)?;
                self.wrapping =
                    if first == [HANDSHAKE] { Wrapping::serving(config)? } else { Wrapping::Plain };
                self.read_unwrapped(buf)
            }
        }
    }

    /// Whether the next read may be a step of a handshake, which takes time.
    pub(super) fn is_shaking_hands(&self) -> bool {
        !matches!(self.wrapping, Wrapping::Plain) && !self.is_certified()
    }

    /// Whether the other end has shown the certificate of a node.
    pub(super) fn is_certified(&self) -> bool {
        matches!(&self.wrapping, Wrapping::Tls(tunnel) if tunnel.is_certified())
    }

    /// Whether frames, or records of TLS, wait for the socket.
    pub(super) fn has_output(&self) -> bool {
        self.output.pending() > 0 || matches!(&self.wrapping, Wrapping::Tls(tunnel) if tunnel.has_unsent())
    }

    fn fits(&self, mode: TlsCluster) -> bool {
        match (&self.side, &self.wrapping) {
            (Side::Own { .. }, wrapping) => {
                matches!(wrapping, Wrapping::Tls(_)) == (mode >= TlsCluster::Connect)
            }
            (Side::Peer { .. }, Wrapping::Tls(_)) => mode != TlsCluster::No,
            (Side::Peer { .. }, Wrapping::Plain) => mode != TlsCluster::Yes,
            (Side::Peer { .. }, Wrapping::Unknown(_)) => false,
        }
    }
}

impl Peers {
    /// New links use this from now on. Links of a kind that it does not allow end, and are opened again.
    pub(in crate::net) fn encrypt_with(&mut self, tls: Option<LinkTls>, registry: &Registry) {
        let mode = tls.as_ref().map_or(TlsCluster::No, |tls| tls.mode);
        self.tls = tls;
        let ending: Vec<u32> =
            self.links.iter().filter(|(_, link)| !link.fits(mode)).map(|(slot, _)| slot).collect();
        for slot in ending {
            // What was said before is still said if the socket takes it.
            self.write(slot, registry);
            self.lose(slot, registry, "tls-cluster has changed");
        }
    }
}
