//! Limits how many MOVE tasks and how many REPLAY tasks a node keeps.
//!
//! Each user who is restricted to some queues has a separate limit, and all other clients share one. One tenant's tasks
//! therefore cannot keep others from starting theirs.

use crate::engine::api::request::Restriction;

/// The maximum number of tasks per user, running or ended.
const MAX_PER_USER: usize = 100;
/// Once there are this many tasks in total, a new one evicts an ended task of any user.
const MAX_REMEMBERED: usize = 1000;

/// A background task whose state can be queried after it has ended.
pub(super) trait UserTask {
    fn restriction(&self) -> Option<&Restriction>;
    fn is_running(&self) -> bool;
}

/// Evicts the oldest ended task if a new one needs its place. Returns false if the user has too many running tasks.
pub(super) fn make_space_for_task<T: UserTask>(
    tasks: &mut Vec<T>,
    restriction: Option<&Restriction>,
) -> bool {
    let user = restriction.map(|restriction| &restriction.user);
    let is_own = |task: &T| task.restriction().map(|restriction| &restriction.user) == user;
    let is_at_limit = tasks.iter().filter(|task| is_own(task)).count() >= MAX_PER_USER;
    if !is_at_limit && tasks.len() < MAX_REMEMBERED {
        return true;
    }
    let ended = tasks.iter().position(|task| !task.is_running() && (!is_at_limit || is_own(task)));
    if let Some(at) = ended {
        tasks.remove(at);
    }
    ended.is_some() || !is_at_limit
}
