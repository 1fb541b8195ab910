//! Lets the threads of one worker or producer take turns on their connections while a node refuses further ones.
//!
//! Each thread has its own client. At `tenant-max-connections` or `maxclients`, a worker could otherwise fetch jobs that
//! it can neither renew nor acknowledge. A thread lends its connections while it is idle, and takes them back afterwards.
//! Others borrow them only after a refusal, so nothing changes below the limit.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak, mpsc};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use super::peers::Peer;
use super::{Client, Current};

/// For this long after a refusal, a client tries to borrow before it connects, because the server delays each refusal.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Sharing(Mutex<State>);

#[derive(Default)]
struct State {
    refused_at: Option<Instant>,
    /// The node of each open connection. A client waits only for a connection that exists.
    open: Vec<Weak<Peer>>,
    lent: Vec<(Lender, Current)>,
    /// Oldest first.
    borrowers: Vec<Borrower>,
}

/// A thread, and the field of its client that a connection came from.
#[derive(Clone, Copy, PartialEq)]
enum Lender {
    Current(ThreadId),
    Direct(ThreadId),
}

struct Borrower {
    thread: ThreadId,
    /// `None` if any node will do.
    node: Option<Peer>,
    sender: mpsc::Sender<Current>,
}

impl Client {
    /// Lends this client's connections while `work` runs.
    pub(super) fn while_idle<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let Some(sharing) = &self.config.sharing else { return work() };
        let thread = thread::current().id();
        let (current, direct) = (Lender::Current(thread), Lender::Direct(thread));
        let mut state = sharing.lock();
        state.lend(current, self.current.take());
        state.lend(direct, self.direct.take());
        drop(state);
        let value = work();
        let mut state = sharing.lock();
        self.current = state.take_lent(|lender, _| lender == current);
        self.direct = state.take_lent(|lender, _| lender == direct);
        value
    }

    /// After a recent refusal, waits for a connection of another thread, to this node or to any.
    pub(super) fn borrow_connection(&mut self, node: Option<&Peer>) -> Option<Current> {
        let sharing = self.config.sharing.clone()?;
        sharing.lock().refused_at.filter(|at| at.elapsed() < REFUSAL_LIFETIME)?;
        let timeout = self.config.connect_timeout;
        loop {
            // Two borrowers that kept their own connections could wait for each other.
            let mut connection = self.while_idle(|| sharing.wait_for(node, timeout))?;
            let has_failed =
                self.config.topology.has_failed_since(connection.session.address(), connection.greeted);
            if !has_failed && !connection.session.was_closed_meanwhile() {
                self.known = connection.greeting.others();
                return Some(connection);
            }
        }
    }
}

impl Sharing {
    pub(super) fn record_refusal(&self) {
        self.lock().refused_at = Some(Instant::now());
    }

    /// Counts a connection to this node as open, until the returned value is dropped.
    pub(super) fn register(&self, node: Peer) -> Arc<Peer> {
        let (node, mut state) = (Arc::new(node), self.lock());
        state.open.retain(|other| other.strong_count() > 0);
        state.open.push(Arc::downgrade(&node));
        node
    }

    fn wait_for(&self, node: Option<&Peer>, timeout: Duration) -> Option<Current> {
        let mut state = self.lock();
        if let Some(connection) = state.take_lent(|_, connection| node.is_none_or(|node| connection.is(node)))
        {
            return Some(connection);
        }
        state
            .open
            .iter()
            .filter_map(Weak::upgrade)
            .find(|open| node.is_none_or(|node| node.id == open.id))?;
        let (thread, (sender, receiver)) = (thread::current().id(), mpsc::channel());
        state.borrowers.push(Borrower { thread, node: node.cloned(), sender });
        drop(state);
        receiver.recv_timeout(timeout).ok().or_else(|| {
            self.lock().borrowers.retain(|borrower| borrower.thread != thread);
            receiver.try_recv().ok()
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Hands the connection straight to a borrower that waits for it, so that a busy lender cannot take it back first.
    fn lend(&mut self, lender: Lender, connection: Option<Current>) {
        let Some(connection) = connection else { return };
        let wants_it = |borrower: &Borrower| borrower.node.as_ref().is_none_or(|node| connection.is(node));
        match self.borrowers.iter().position(wants_it) {
            Some(at) => drop(self.borrowers.remove(at).sender.send(connection)),
            None => self.lent.push((lender, connection)),
        }
    }

    fn take_lent(&mut self, is_wanted: impl Fn(Lender, &Current) -> bool) -> Option<Current> {
        let at = self.lent.iter().position(|(lender, connection)| is_wanted(*lender, connection))?;
        Some(self.lent.swap_remove(at).1)
    }
}

impl fmt::Debug for Sharing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sharing").finish_non_exhaustive()
    }
}
