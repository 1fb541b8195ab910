//! Asks the server to hold a callback until its members have ended. Where it cannot, the callback is added as any other
//! job, and its workers wait for the members.

use std::collections::{HashMap, HashSet};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use super::callbacks::Member;
use super::lock;
use crate::client::{AddOptions, Error, JobId};

/// The attribute of a callback that was added with AFTER, and its value.
pub(super) const HELD_BY_SERVER: (&str, &str) = ("disque-after", "server");
/// The server's limit for the IDs of one job.
const MEMBERS_MAX: usize = 10_000;
/// How long a refusal is remembered. The nodes may be upgraded, and the user may get the permission.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(60);

/// Remembers when AFTER was refused for each queue, so that further callbacks take only one command.
#[derive(Default)]
pub(super) struct AfterSupport(Mutex<HashMap<String, Instant>>);

impl AfterSupport {
    /// Adds a job with `send`. If it has members, tries AFTER first.
    pub(super) fn add(
        &self,
        queue: &str,
        members: &[Member],
        options: AddOptions,
        mut send: impl FnMut(AddOptions) -> Result<JobId, Error>,
    ) -> Result<JobId, Error> {
        let mut seen = HashSet::new();
        let ids: Vec<_> = members.iter().map(|member| member.id).filter(|id| seen.insert(*id)).collect();
        if !(1..=MEMBERS_MAX).contains(&ids.len()) || self.was_refused(queue) {
            return send(options);
        }
        match send(options.clone().after(&ids).attribute(HELD_BY_SERVER.0, HELD_BY_SERVER.1)) {
            Err(error) if may_refuse_after(&error) => {}
            outcome => return outcome,
        }
        // If the refusal had another cause, it comes again here.
        let id = send(options)?;
        lock(&self.0).insert(queue.to_owned(), Instant::now());
        Ok(id)
    }

    fn was_refused(&self, queue: &str) -> bool {
        lock(&self.0).get(queue).is_some_and(|at| at.elapsed() < REFUSAL_LIFETIME)
    }
}

/// Whether the error may mean that a member runs RC1, or that the user may not read the members' queues.
fn may_refuse_after(error: &Error) -> bool {
    let Error::Refused { code, text, .. } = error else { return false };
    code == "NOPERM" || (code == "ERR" && text.contains("AFTER"))
}
