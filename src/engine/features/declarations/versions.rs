//! Decides whose declaration is in force while several versions of an application run.
//!
//! A *version* is a hash of a declaration. The one that the cluster has first seen later is the newer, and takes over at once.
//! An older one takes over when the version in force has stopped, as after a rollback. To find that out, it stores a
//! *challenge*, which the next repetition of the version in force answers. So nothing is written while only one version runs.

use crate::engine::api::Effects;
use crate::engine::features::qconf::publish;
use crate::engine::local::Local;
use crate::engine::store::policy::map::{MAX_CLOCK_SKEW, fold};
use crate::types::extras::Tag;
use crate::types::{Extras, Millis, UnixMillis};

/// For how long a challenge must stay unanswered.
const TAKEOVER_TIME: Millis = Millis(30_000);
/// The least time from an answer to the next challenge, which bounds the writes however many workers run.
const CHALLENGE_PAUSE: Millis = Millis(2000);
/// How many versions are remembered.
const MAX_SEEN: usize = 20;

/// The version in force, and all that were seen in their order, in eight bytes each.
const IN_FORCE: Tag = Tag(1100);
const SEEN: Tag = Tag(1101);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Version(u64);

impl Version {
    /// A declaration without schedules, which is always the oldest.
    pub(crate) const EMPTY: Version = Version(0);
    /// Workers that declare nothing, because they run 0.13.0. They are older than all but `EMPTY`.
    pub(crate) const UNDECLARED: Version = Version(1);

    pub(crate) fn of<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Version {
        Version(parts.into_iter().fold(0, fold).max(2))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    IsInForce,
    /// The caller must store the changed `Versions`.
    TakesOver,
    Waits,
}

/// The versions of one task.
#[derive(Debug)]
pub(crate) struct Versions {
    pub(crate) in_force: Version,
    seen: Vec<Version>,
}

impl Versions {
    /// Decodes a value of the policy map.
    pub(crate) fn read(value: Option<&[u8]>) -> Versions {
        let list = value.and_then(Extras::parse).unwrap_or(Extras::NONE);
        let seen = list.get(SEEN).unwrap_or_default().as_chunks().0.iter();
        Versions {
            in_force: list.number(IN_FORCE).map_or(Version::UNDECLARED, Version),
            seen: seen.map(|bytes| Version(u64::from_le_bytes(*bytes))).collect(),
        }
    }

    /// Encodes them together with what the version in force has declared.
    pub(crate) fn stored_with(&self, declared: &Extras<'_>) -> Box<[u8]> {
        let seen = Vec::from_iter(self.seen.iter().flat_map(|version| version.0.to_le_bytes()));
        declared.to_static().with(IN_FORCE, &self.in_force.0.to_le_bytes()).with(SEEN, &seen).bytes().into()
    }

    /// Handles a declaration of `version` for `task`. `field` is that of the challenge.
    pub(crate) fn judge(
        &mut self,
        local: &mut Local,
        task: &[u8],
        field: &[u8],
        version: Version,
        out: &mut Effects,
    ) -> Verdict {
        let now = local.store.wall_now();
        let challenge =
            Challenge::read(local.store.queues.policies.schedule(task, field).map(|(value, _)| value))
                .filter(|challenge| challenge.at <= now + MAX_CLOCK_SKEW);
        let open = challenge.filter(|challenge| !challenge.is_answered);
        // After an outage, the version in force needs time to reconnect.
        let has_listened = local.rt.joined_at.is_none_or(|at| local.store.now.since(at) >= TAKEOVER_TIME);
        let has_stopped =
            has_listened && open.is_some_and(|challenge| now.since(challenge.at) >= TAKEOVER_TIME);
        let verdict = match version {
            _ if version == self.in_force => Verdict::IsInForce,
            _ if has_stopped || self.rank(version) > self.rank(self.in_force) => Verdict::TakesOver,
            _ => Verdict::Waits,
        };
        let is_rested = open.is_none() && challenge.is_none_or(|it| now.since(it.at) >= CHALLENGE_PAUSE);
        if if verdict == Verdict::Waits { is_rested } else { open.is_some() } {
            let next = Challenge { at: now, is_answered: verdict != Verdict::Waits };
            publish::change_schedule(local, task, vec![(field.into(), Some(next.text()))], out);
        }
        if verdict == Verdict::TakesOver {
            self.in_force = version;
            self.seen.extend((self.rank(version) == usize::MAX).then_some(version));
            self.seen.drain(..self.seen.len().saturating_sub(MAX_SEEN));
        }
        verdict
    }

    /// The newer of two versions has the higher rank.
    fn rank(&self, version: Version) -> usize {
        match version {
            Version::EMPTY => 0,
            Version::UNDECLARED => 1,
            _ => self.seen.iter().position(|seen| *seen == version).map_or(usize::MAX, |at| at + 2),
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Challenge {
    /// When it was made or answered, by the wall clock.
    at: UnixMillis,
    is_answered: bool,
}

impl Challenge {
    fn read(value: Option<&[u8]>) -> Option<Challenge> {
        let (state, at) = std::str::from_utf8(value?).ok()?.split_once(' ')?;
        Some(Challenge { at: UnixMillis(at.parse().ok()?), is_answered: state == "answered" })
    }

    fn text(self) -> Box<[u8]> {
        format!("{} {}", if self.is_answered { "answered" } else { "open" }, self.at.0).into_bytes().into()
    }
}
