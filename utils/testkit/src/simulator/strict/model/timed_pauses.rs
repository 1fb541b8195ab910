//! `PAUSE … FOR`: which pauses may hold, and which must, on top of the `pause` field.
//!
//! `policy.rs` computes the possible values of that field, and passes them to `add_to`. A command has *settled* once
//! all nodes must know of it, and `SKEW` is the tolerance for clocks.

use super::super::history::{Call, History, duration};
use super::policy::Values;
use super::{SKEW, matches};

#[derive(Debug)]
struct TimedPause<'a> {
    /// A queue name, or a prefix with `*`.
    name: &'a str,
    /// `in`, `out` or `all`.
    state: &'a str,
    /// The period in which the pause may hold at some node.
    may: (u64, u64),
    /// The period in which the pause must hold. Empty if the command may have been lost.
    must: (u64, u64),
}

#[derive(Debug)]
pub struct TimedPauses<'a>(Vec<TimedPause<'a>>);

impl<'a> TimedPauses<'a> {
    pub fn of(history: &'a History) -> TimedPauses<'a> {
        let calls = || history.calls.iter().filter(|call| call.may_have_run());
        let settled = |call: &Call| history.timeline.settled(call.sent);
        let pauses = calls().filter(|call| is_timed(call)).map(|call| {
            let (name, span) = (call.word(1), duration(call.option("FOR").expect("it is timed")));
            // A shorter pause wins only if its node has not yet received this one.
            let may_end_it = |other: &&Call| {
                let is_rival = is_timed(other) && other.word(1) == name && other.sent <= settled(call);
                !std::ptr::eq(*other, call)
                    && settled(other) >= call.sent
                    && (is_rival || resumes(other, name))
            };
            let ends = calls().filter(may_end_it).map(|other| other.sent);
            let end = ends.fold((call.sent + span).saturating_sub(SKEW), u64::min);
            let is_certain =
                call.succeeded() && !history.timeline.may_forget(1 << call.node, call.sent, settled(call));
            let ran = call.result.as_ref().map_or(call.finished, |(at, _)| *at);
            let may = (call.sent, ran.saturating_add(span + SKEW));
            TimedPause {
                name,
                state: call.word(2),
                may,
                must: (settled(call), if is_certain { end } else { 0 }),
            }
        });
        TimedPauses(pauses.collect())
    }

    pub fn names(&self) -> impl Iterator<Item = &'a str> {
        self.0.iter().map(|pause| pause.name)
    }

    /// The states of a queue during some time, given those of its `pause` field. `may_be_lifted` says whether the pause of a name
    /// may have been removed with the queue's policy, or the queue be exempt from it.
    pub fn add_to(
        &self,
        mut values: Values<'a>,
        queue: &str,
        (from, to): (u64, u64),
        may_be_lifted: impl Fn(&str) -> bool,
    ) -> Values<'a> {
        let applies =
            |pause: &&TimedPause<'a>| matches(pause.name, queue) && pause.may.0 <= to && from <= pause.may.1;
        for pause in self.0.iter().filter(applies) {
            let paused: Vec<_> = values.0.iter().map(|value| Some(union(*value, pause.state))).collect();
            // The pause held all the time, so the states without it are impossible.
            if pause.must.0 <= from && to < pause.must.1 && !may_be_lifted(pause.name) {
                values.0.clear();
            }
            values.0.extend(paused);
            values.0.sort();
            values.0.dedup();
        }
        values
    }
}

pub fn is_timed(call: &Call) -> bool {
    call.name() == "PAUSE" && call.has("FOR")
}

/// Whether the call ends the pause of `name`.
fn resumes(call: &Call, name: &str) -> bool {
    match (call.name(), call.word(1)) {
        ("PAUSE", queue) => queue == name && call.has("none"),
        ("QCONF", "SET") => call.word(2) == name && call.option("pause") == Some("none"),
        ("QCONF", "DEL") => call.word(2) == name && (call.words.len() == 3 || call.has("pause")),
        _ => false,
    }
}

/// Combines the state of the `pause` field with that of a timed pause. Two different directions make `all`.
fn union<'a>(field: Option<&str>, timed: &'a str) -> &'a str {
    if field.is_none_or(|field| field == "none" || field == timed) { timed } else { "all" }
}
