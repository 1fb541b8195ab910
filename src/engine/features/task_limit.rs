//! How many MOVEs, and how many REPLAYs, a node keeps.
//!
//! Each user with limited queues has a limit of its own, and all other clients share one. So no tenant's tasks keep others from
//! starting theirs.

use crate::engine::api::request::Restriction;

/// How many tasks one user has at most, running or ended.
const MOST_PER_USER: usize = 100;
/// From this number of all tasks on, a new one displaces an ended one of any user.
const MOST_REMEMBERED: usize = 1000;

/// A background task whose state can be asked for after it has ended.
pub(super) trait UserTask {
    fn restriction(&self) -> Option<&Restriction>;
    fn is_running(&self) -> bool;
}

/// Forgets the oldest ended task, if a new one needs its place. False if the user has too many running ones.
pub(super) fn make_room<T: UserTask>(tasks: &mut Vec<T>, restriction: Option<&Restriction>) -> bool {
    let user = restriction.map(|restriction| &restriction.user);
    let is_own = |task: &T| task.restriction().map(|restriction| &restriction.user) == user;
    let is_at_limit = tasks.iter().filter(|task| is_own(task)).count() >= MOST_PER_USER;
    if !is_at_limit && tasks.len() < MOST_REMEMBERED {
        return true;
    }
    let ended = tasks.iter().position(|task| !task.is_running() && (!is_at_limit || is_own(task)));
    ended.map(|at| tasks.remove(at)).is_some() || !is_at_limit
}
