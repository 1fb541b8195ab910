//! Resolves the host names of `cluster-seeds` on a background thread, since DNS lookups block.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::{io, thread};

use mio::Waker;

use super::Peers;
use crate::config::Seed;
use crate::engine::{Engine, UnresolvedSeeds};
use crate::types::{Millis, UnixMillis};

/// The initial and the maximum delay between lookups while this node is searching for other nodes.
const FIRST_DELAY: Millis = Millis(1_000);
const MAX_DELAY: Millis = Millis(30_000);
/// How often a node that misses no members checks whether it has to search again.
const JOINED_DELAY: Millis = Millis(5_000);
/// The maximum number of addresses used per host name.
const MAX_ADDRESSES: usize = 64;

/// The event loop's handle to the resolver thread. The thread is never joined: it ends after this is dropped, or
/// with the process.
#[derive(Debug)]
pub(in crate::net) struct Resolver {
    requests: Sender<()>,
    answers: Receiver<Answer>,
    /// Whether a lookup is in progress.
    is_resolving: bool,
    /// When `look_for_seeds` next considers a lookup.
    next: UnixMillis,
    /// The current backoff between lookups.
    delay: Millis,
}

/// The latest addresses of all names.
#[derive(Debug)]
struct Answer {
    addresses: Vec<SocketAddr>,
    unresolved: UnresolvedSeeds,
    /// Whether this is the answer for the last name, which ends the lookup.
    is_last: bool,
}

impl Resolver {
    /// Starts the thread; it wakes the loop when it has an answer.
    pub(in crate::net) fn start(seeds: &[Seed], waker: Arc<Waker>, now: UnixMillis) -> io::Result<Resolver> {
        let (requests, request_receiver) = mpsc::channel();
        let (answer, answers) = mpsc::channel();
        let mut names: Vec<Name> = seeds.iter().cloned().map(Name::new).collect();
        let run = move || {
            while request_receiver.recv().is_ok() {
                if !look_up(&mut names, &answer, &waker) {
                    return;
                }
            }
        };
        thread::Builder::new().name("seeds".to_owned()).spawn(run)?;
        Ok(Resolver { requests, answers, is_resolving: false, next: now, delay: FIRST_DELAY })
    }

    pub(in crate::net) fn next_deadline(&self) -> Option<UnixMillis> {
        (!self.is_resolving).then_some(self.next)
    }
}

/// A seed, with the addresses from its latest lookup (`None` before the first).
struct Name {
    seed: Seed,
    addresses: Option<Vec<SocketAddr>>,
}

/// Resolves all names and sends the results so far after each one, so that a slow name does not delay those already
/// resolved. Returns false if the event loop no longer receives.
fn look_up(names: &mut [Name], answer: &Sender<Answer>, waker: &Waker) -> bool {
    for at in 0..names.len() {
        names[at].look_up();
        if answer.send(Answer::of(names, at + 1 == names.len())).is_err() || waker.wake().is_err() {
            return false;
        }
    }
    true
}

impl Answer {
    fn of(names: &[Name], is_last: bool) -> Answer {
        let mut addresses = Vec::new();
        for address in names.iter().flat_map(|name| name.addresses.iter().flatten()) {
            if !addresses.contains(address) {
                addresses.push(*address);
            }
        }
        let unresolved = names.iter().filter(|name| name.addresses.as_ref().is_none_or(Vec::is_empty));
        let unresolved = UnresolvedSeeds {
            count: unresolved.count().try_into().unwrap_or(u16::MAX),
            is_pending: names.iter().any(|name| name.addresses.is_none()),
        };
        Answer { addresses, unresolved, is_last }
    }
}

impl Name {
    fn new(seed: Seed) -> Name {
        Name { seed, addresses: None }
    }

    /// Resolves the name, and logs when it stops or starts resolving.
    fn look_up(&mut self) {
        let Seed { host, port } = &self.seed;
        let was_missing = self.addresses.as_ref().is_some_and(Vec::is_empty);
        let result = (host.as_str(), *port).to_socket_addrs();
        match &result {
            Ok(_) if was_missing => tracing::info!(host, "found a node of cluster-seeds"),
            Err(error) if !was_missing => {
                tracing::warn!(host, %error, "cannot find a node of cluster-seeds; it will be tried again")
            }
            _ => {}
        }
        let found = result.into_iter().flatten().take(MAX_ADDRESSES);
        self.addresses =
            Some(found.map(|found| SocketAddr::new(found.ip().to_canonical(), found.port())).collect());
    }
}

impl Peers {
    /// Requests a new lookup, with backoff, while this node is alone or members are missing: the seeds may have new
    /// addresses.
    pub(in crate::net) fn look_for_seeds(&mut self, engine: &Engine, now: UnixMillis) {
        let is_searching = engine.looks_for_nodes();
        let Some(resolver) = &mut self.resolver else { return };
        if resolver.is_resolving || now < resolver.next {
            return;
        }
        if !is_searching {
            resolver.delay = FIRST_DELAY;
            resolver.next = now + JOINED_DELAY;
            return;
        }
        resolver.is_resolving = resolver.requests.send(()).is_ok();
        resolver.next = now + resolver.delay;
        resolver.delay = Millis(resolver.delay.0 * 2).min(MAX_DELAY);
    }

    /// Takes the resolver's next result: the seeds that are unresolved, and the addresses of the others.
    pub(in crate::net) fn take_seeds(&mut self) -> Option<(UnresolvedSeeds, Vec<SocketAddr>)> {
        let resolver = self.resolver.as_mut()?;
        let Answer { addresses, unresolved, is_last } = resolver.answers.try_recv().ok()?;
        resolver.is_resolving &= !is_last;
        Some((unresolved, addresses))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(host: &str) -> Name {
        Name::new(Seed { host: host.to_owned(), port: 7711 })
    }

    #[test]
    fn addresses_are_found_once_and_in_their_plain_form() {
        let mut names = ["10.0.0.1", "::ffff:10.0.0.1", "::1", "10.0.0.1"].map(name);
        names.iter_mut().for_each(Name::look_up);
        let addresses = Answer::of(&names, true).addresses;
        let texts: Vec<String> = addresses.iter().map(SocketAddr::to_string).collect();
        assert_eq!(texts, ["10.0.0.1:7711", "[::1]:7711"]);
    }

    #[test]
    fn a_name_that_cannot_be_found_leaves_the_others() {
        let poll = mio::Poll::new().expect("the system has event loops");
        let waker = Waker::new(poll.registry(), mio::Token(0)).expect("it can be woken");
        let (answer, answers) = mpsc::channel();
        // A label of 64 characters is rejected without a DNS query.
        let mut names = [name("10.0.0.1"), name(&"n".repeat(64)), name("10.0.0.2")];
        assert!(look_up(&mut names, &answer, &waker));
        let results = answers
            .try_iter()
            .map(|answer| (answer.addresses.len(), answer.unresolved.count, answer.is_last));
        assert_eq!(results.collect::<Vec<_>>(), [(1, 2, false), (1, 2, false), (2, 1, true)]);
        drop(answers);
        assert!(!look_up(&mut names, &answer, &waker), "nobody listens");
    }
}
