//! Resolves the host names of CLUSTER MEET on a background thread, since DNS lookups block.

use std::net::{IpAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::{io, thread};

use mio::Waker;

use super::Peers;
use crate::command::CommandSpec;
use crate::engine::ClientId;

/// The most names that may wait for the thread.
const MAX_WAITING: usize = 64;

/// A CLUSTER MEET that waits for the address of its host name.
#[derive(Debug)]
pub(in crate::net) struct WaitingMeet {
    pub(in crate::net) name: String,
    pub(in crate::net) slot: u32,
    pub(in crate::net) client: ClientId,
    pub(in crate::net) spec: &'static CommandSpec,
    pub(in crate::net) words: Vec<Vec<u8>>,
}

/// The event loop's handle to the thread. The thread is never joined, and ends when this is dropped.
#[derive(Debug)]
pub(super) struct MeetResolver {
    waiting: SyncSender<WaitingMeet>,
    results: Receiver<(WaitingMeet, io::Result<IpAddr>)>,
}

impl MeetResolver {
    fn start(waker: Arc<Waker>) -> io::Result<MeetResolver> {
        let (waiting, commands) = mpsc::sync_channel::<WaitingMeet>(MAX_WAITING);
        let (sender, results) = mpsc::channel();
        thread::Builder::new().name("meet".to_owned()).spawn(move || {
            for meet in commands {
                let address = address_of(&meet.name);
                // These fail only if the event loop has ended.
                _ = sender.send((meet, address));
                _ = waker.wake();
            }
        })?;
        Ok(MeetResolver { waiting, results })
    }
}

impl Peers {
    /// Begins a lookup, and starts the thread if this is the first. The thread wakes the loop when it has the result.
    pub(in crate::net) fn resolve_for_meet(
        &mut self,
        meet: WaitingMeet,
        waker: &Arc<Waker>,
    ) -> io::Result<()> {
        let resolver = match &mut self.meet_resolver {
            Some(resolver) => resolver,
            none => none.insert(MeetResolver::start(Arc::clone(waker))?),
        };
        resolver.waiting.try_send(meet).map_err(|_| io::Error::other("too many lookups are waiting"))
    }

    pub(in crate::net) fn next_resolved_meet(&mut self) -> Option<(WaitingMeet, io::Result<IpAddr>)> {
        self.meet_resolver.as_ref()?.results.try_recv().ok()
    }
}

/// Returns one address of a name. It prefers IPv4, because a node that is bound to one address mostly has that family.
fn address_of(name: &str) -> io::Result<IpAddr> {
    let addresses = (name, 0).to_socket_addrs()?.map(|address| address.ip());
    addresses.min_by_key(IpAddr::is_ipv6).ok_or_else(|| io::Error::other("the name has no address"))
}
