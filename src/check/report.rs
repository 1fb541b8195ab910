//! The result of a check by `disque-check-aof`, formatted as text or as JSON.

use serde_json::{Map, Value, json};

use super::jobs::{Counts, Jobs};
use super::segments::Segments;
use super::{INCOMPLETE, STALE, bytes};
use crate::aof::{Damage, Summary};
use crate::types::{UnixMillis, counted};

/// The files, damage and jobs that a check found.
#[derive(Debug)]
pub(super) struct Report {
    /// The name and size of each file.
    pub(super) files: Vec<(String, u64)>,
    /// The counts of records, the damaged ranges, and the tails (incomplete records at the end of a file).
    pub(super) found: Summary,
    /// Why reading ended early.
    pub(super) error: Option<String>,
    /// Whether the AOF still needs its first base. No repair changes that.
    pub(super) is_incomplete: bool,
    /// Whether the AOF was turned off while its node ran on.
    pub(super) is_stale: bool,
    pub(super) jobs: Jobs,
    /// The state of the files that hold spilled job bodies.
    pub(super) segments: Segments,
    pub(super) now: UnixMillis,
}

/// The most queues in the text report. The JSON report has all.
const QUEUES_SHOWN: usize = 20;

impl Report {
    pub(super) fn is_valid(&self) -> bool {
        !self.is_damaged() && self.error_text().is_none()
    }

    /// Whether a repair would remove something.
    pub(super) fn is_damaged(&self) -> bool {
        self.found.damage_count > 0 || !self.found.tails.is_empty() || !self.segments.lost.is_empty()
    }

    fn error_text(&self) -> Option<&str> {
        self.error.as_deref().or(self.is_incomplete.then_some(INCOMPLETE))
    }

    /// Formats the report as text, with the verdict on the last line.
    pub(super) fn text(&self) -> String {
        let mut lines = Vec::new();
        for (file, size) in &self.files {
            lines.push(format!("{file}: {}", bytes(*size)));
        }
        lines.push(counted(self.found.records, "record", "records"));
        if self.found.unknown > 0 {
            lines.push(format!(
                "{} of a later version, skipped",
                counted(self.found.unknown, "record", "records")
            ));
        }
        for damage in &self.found.damages {
            lines.push(format!("DAMAGED: {damage}"));
        }
        let unlisted = self.found.damage_count - self.found.damages.len() as u64;
        if unlisted > 0 {
            lines.push(format!("DAMAGED: {}", counted(unlisted, "more place", "more places")));
        }
        for Damage { file, at, len } in &self.found.tails {
            lines.push(format!("CUT OFF: {file}: {} after offset {at} are not a record", bytes(*len)));
        }
        for ((file, fault), bodies) in &self.segments.damaged {
            lines.push(format!("DAMAGED: {file}: {} {fault}", counted(*bodies, "body is", "bodies are")));
        }
        lines.extend(self.summary());
        lines.extend(self.is_stale.then(|| format!("WARNING: {STALE}")));
        lines.extend(self.error_text().map(|error| format!("ERROR: {error}")));
        lines.push(if self.is_valid() { "AOF is valid" } else { "AOF is not valid" }.to_owned());
        lines.join("\n")
    }

    /// Summarizes the jobs in a few lines.
    pub(super) fn summary(&self) -> Vec<String> {
        let totals = self.jobs.totals(self.now);
        let mut lines = vec![format!(
            "{}: {} queued, {} active, {} acknowledged; {} more expired",
            counted(totals.jobs(), "job", "jobs"),
            totals.queued,
            totals.active,
            totals.acked,
            totals.expired
        )];
        lines.push(format!(
            "bodies: {}, the largest {}{}",
            bytes(totals.body_bytes),
            totals.largest_body,
            self.ages(&totals)
        ));
        if self.segments.count() > 0 {
            let bodies = counted(self.segments.bodies, "body", "bodies");
            let count = counted(self.segments.count(), "segment", "segments");
            lines.push(format!("spilled: {bodies} in {count} of {}", bytes(self.segments.bytes())));
        }
        let queues = self.jobs.by_queue(self.now);
        for (name, counts) in queues.iter().take(QUEUES_SHOWN) {
            lines.push(format!(
                "  queue {:?}: {} queued, {} active, {} acknowledged, {}{}",
                String::from_utf8_lossy(name),
                counts.queued,
                counts.active,
                counts.acked,
                bytes(counts.body_bytes),
                self.ages(counts)
            ));
        }
        if queues.len() > QUEUES_SHOWN {
            let more = counted((queues.len() - QUEUES_SHOWN) as u64, "more queue", "more queues");
            lines.push(format!("  and {more}; --json has all"));
        }
        lines
    }

    fn ages(&self, counts: &Counts) -> String {
        match (counts.oldest, counts.newest) {
            (Some(oldest), Some(newest)) => format!(
                "; oldest job {} s, newest {} s old",
                self.now.since(oldest).0 / 1000,
                self.now.since(newest).0 / 1000
            ),
            _ => String::new(),
        }
    }

    /// Formats the report as one JSON object.
    pub(super) fn json(&self) -> Value {
        let damage = |damage: &Damage| json!({"file": damage.file, "at": damage.at, "bytes": damage.len});
        let queues: Map<String, Value> = self
            .jobs
            .by_queue(self.now)
            .into_iter()
            .map(|(name, counts)| (name.escape_ascii().to_string(), self.counts(&counts)))
            .collect();
        json!({
            "valid": self.is_valid(),
            "error": self.error_text(),
            "stale": self.is_stale,
            "files": self.files.iter().map(|(file, size)| json!({"file": file, "bytes": size}))
                .collect::<Vec<_>>(),
            "bytes": self.found.bytes,
            "records": self.found.records,
            "unknown_records": self.found.unknown,
            "damaged_places": self.found.damage_count,
            "damaged": self.found.damages.iter().map(damage).collect::<Vec<_>>(),
            "cut_off": self.found.tails.iter().map(damage).collect::<Vec<_>>(),
            "jobs": self.counts(&self.jobs.totals(self.now)),
            "queues": queues,
            "spilled": {
                "bodies": self.segments.bodies,
                "segments": self.segments.count(),
                "bytes": self.segments.bytes(),
                "damaged": self.segments.damaged.iter()
                    .map(|((file, fault), bodies)| json!({"file": file, "fault": fault, "bodies": bodies}))
                    .collect::<Vec<_>>(),
            },
        })
    }

    fn counts(&self, counts: &Counts) -> Value {
        let age = |at: Option<UnixMillis>| at.map(|at| self.now.since(at).0);
        json!({
            "queued": counts.queued,
            "active": counts.active,
            "acked": counts.acked,
            "delivered": counts.delivered,
            "expired": counts.expired,
            "body_bytes": counts.body_bytes,
            "largest_body": counts.largest_body,
            "oldest_age_ms": age(counts.oldest),
            "newest_age_ms": age(counts.newest),
        })
    }
}
