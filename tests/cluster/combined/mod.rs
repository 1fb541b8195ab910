//! Features in combination with each other, and with restarts, drains and node failures.

mod admission;
mod chains;
mod handoff;
mod limits;
mod origins;
mod phases;
mod replay;
mod retries;
mod support;
