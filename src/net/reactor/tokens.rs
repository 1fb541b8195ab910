//! Encodes and decodes `mio` tokens, which tell the event loop which socket an event belongs to.

use mio::Token;

/// The source of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::net) enum Source {
    /// A client, by its slot.
    Client(u32),
    /// A link to another node, by its slot.
    Link(u32),
    /// A listener for clients, by its index.
    Listener(usize),
    /// A listener for other nodes, by its index.
    BusListener(usize),
    /// A signal, by its index.
    Signal(usize),
    /// Another thread has woken the loop.
    Waker,
}

/// Client tokens start at 0, and link tokens here. The few other tokens are at the top of the range.
const FIRST_LINK: usize = 1 << 25;
const WAKER: usize = usize::MAX - 1;
const FIRST_SIGNAL: usize = usize::MAX - 16;
const FIRST_BUS_LISTENER: usize = FIRST_SIGNAL - 32;
const FIRST_LISTENER: usize = FIRST_BUS_LISTENER - 32;

pub(in crate::net) fn client(slot: u32) -> Token {
    assert!((slot as usize) < FIRST_LINK);
    Token(slot as usize)
}

pub(in crate::net) fn link(slot: u32) -> Token {
    Token(FIRST_LINK + slot as usize)
}

pub(in crate::net) fn listener(offset: usize) -> Token {
    Token(FIRST_LISTENER + offset)
}

pub(in crate::net) fn bus_listener(offset: usize) -> Token {
    Token(FIRST_BUS_LISTENER + offset)
}

pub(in crate::net) fn signal(offset: usize) -> Token {
    Token(FIRST_SIGNAL + offset)
}

pub(in crate::net) fn waker() -> Token {
    Token(WAKER)
}

/// Decodes a token.
#[inline]
pub(in crate::net) fn source(Token(token): Token) -> Source {
    match token {
        0..FIRST_LINK => Source::Client(token as u32),
        FIRST_LINK..FIRST_LISTENER => Source::Link((token - FIRST_LINK) as u32),
        FIRST_LISTENER..FIRST_BUS_LISTENER => Source::Listener(token - FIRST_LISTENER),
        FIRST_BUS_LISTENER..FIRST_SIGNAL => Source::BusListener(token - FIRST_BUS_LISTENER),
        FIRST_SIGNAL..WAKER => Source::Signal(token - FIRST_SIGNAL),
        _ => Source::Waker,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_token_decodes_to_its_source() {
        for slot in [0, 1, 1000, (1 << 24) - 1] {
            assert_eq!(source(client(slot)), Source::Client(slot));
            assert_eq!(source(link(slot)), Source::Link(slot));
        }
        for offset in [0, 17, 31] {
            assert_eq!(source(listener(offset)), Source::Listener(offset));
            assert_eq!(source(bus_listener(offset)), Source::BusListener(offset));
        }
        assert_eq!([signal(0), signal(14)].map(source), [Source::Signal(0), Source::Signal(14)]);
        assert_eq!(source(waker()), Source::Waker);
    }
}
