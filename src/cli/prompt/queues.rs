//! Tab completion of queue names. They are fetched when TAB is pressed, on a separate connection, so that the request
//! cannot come between a command and its reply.

use std::time::Duration;

use super::docs::Docs;
use super::hint::hint;
use crate::client::session::Session;

/// The timeout for fetching the names.
const SCAN_TIMEOUT: Duration = Duration::from_millis(500);
/// How many queues the server is asked for.
const MOST: &str = "1000";

/// A server's queue names, fetched on first use and then cached.
pub(super) struct Queues {
    session: Session,
    names: Option<Vec<String>>,
}

impl Queues {
    /// Creates an empty cache for the server that `session` is connected to.
    pub(super) fn of(session: &Session) -> Queues {
        Queues { session: session.another(SCAN_TIMEOUT), names: None }
    }

    /// Returns the names that start with `begun` and need no quoting.
    pub(super) fn beginning(&mut self, begun: &str) -> Vec<String> {
        let session = &mut self.session;
        let names = self.names.get_or_insert_with(|| ask(session).unwrap_or_default());
        names.iter().filter(|name| name.starts_with(begun)).cloned().collect()
    }
}

fn ask(session: &mut Session) -> Option<Vec<String>> {
    session.connect(None).ok()?;
    let reply = session.request_within(&["QSCAN", "0", "COUNT", MOST], SCAN_TIMEOUT).ok()?;
    let names = reply.elements()?.get(1)?.elements()?.iter().filter_map(|name| name.bytes());
    let plain = |byte: &u8| byte.is_ascii_graphic() && !matches!(byte, b'"' | b'\'' | b'\\');
    let mut names: Vec<String> = names
        .filter(|name| !name.is_empty() && name.iter().all(plain))
        .map(|name| String::from_utf8_lossy(name).into_owned())
        .collect();
    names.sort_unstable();
    Some(names)
}

/// Whether the name of a queue comes next.
pub(super) fn is_awaited(docs: &Docs, before: &str) -> bool {
    hint(docs, before).is_some_and(|rest| rest.trim_start_matches([' ', '[']).starts_with("queue"))
}

#[cfg(test)]
mod tests {
    use super::super::docs::tests::disque;
    use super::*;

    #[test]
    fn queue_names_are_offered_for_queue_arguments() {
        for line in ["addjob ", "getjob from ", "getjob count 3 from emails ", "3 pause "] {
            assert!(is_awaited(&disque(), line), "{line}");
        }
        for line in ["", "addjob emails ", "getjob ", "ackjob ", "pause emails ", "nonsense "] {
            assert!(!is_awaited(&disque(), line), "{line}");
        }
    }
}
