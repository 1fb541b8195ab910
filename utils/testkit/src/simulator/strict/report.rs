//! Formats the history of one job for display, and sums the results of many runs.
//!
//! A run is *aimed* if it sends most of its requests near the start or end of a fault. A violation of *tier* 1
//! blocks a release, and one of tier 2 does not.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::history::{Call, History, Job, ms};
use super::scenario::show_nodes;
use super::tier::Symptom;
use super::{Outcome, SECOND, Violation};

/// Describes a violation with everything that concerns its job: requests, replicas, configuration, operations and
/// faults.
pub fn explain(history: &History, violation: &Violation) -> String {
    let mut jobs: Vec<&Job> =
        history.jobs.iter().filter(|job| Some(&job.body) == violation.body.as_ref()).collect();
    // The jobs of a schedule share their body.
    if let Some(named) = jobs.iter().copied().find(|job| violation.text.contains(&job.id)) {
        jobs.retain(|job| job.attribute("due") == named.attribute("due"));
    }
    let mut lines = vec![(violation.at, format!("VIOLATION {}: {}", violation.kind, violation.text))];
    // Also show the jobs with other bodies that the violation names.
    let named = history
        .jobs
        .iter()
        .filter(|job| Some(&job.body) != violation.body.as_ref() && violation.text.contains(&job.id));
    jobs.extend(named);
    for call in &history.calls {
        let line = show_call(call);
        // These commands can affect a job without naming it.
        let is_global =
            matches!(call.name(), "QCONF" | "QBIND" | "QUNBIND" | "PAUSE" | "QPURGE" | "MOVE" | "REPLAY")
                || (call.has("IN") || call.has("KEY")) && call.name() != "SHOW";
        let is_relevant = violation.body.iter().any(|body| call.words.contains(body))
            || jobs.iter().any(|job| line.contains(&job.id));
        if is_relevant && !matches!(call.name(), "JSCAN" | "QPEEK" | "SHOW")
            || is_global && call.sent <= violation.at
        {
            lines.push((call.sent, line));
        }
    }
    for job in &jobs {
        let Job { id, queue, retry, replicate, .. } = job;
        let facts = format!("retry {} ms, replicate {replicate}, expires {}", retry / 1000, ms(job.expires));
        lines.push((job.born(), format!("    {id} appears in {queue}: {facts}")));
        for (index, sample) in job.samples.iter().enumerate() {
            // Replicas come and go one by one; only the state that lasts is of interest.
            if job
                .samples
                .get(index + 1)
                .is_none_or(|next| next.at > sample.at + SECOND / 20 || next.queued != sample.queued)
            {
                let (held, queued) = (show_nodes(sample.held), show_nodes(sample.queued));
                lines.push((sample.at, format!("    {id} stored at [{held}], queued at [{queued}]")));
            }
        }
    }
    for entry in &history.timeline.entries {
        let (name, nodes) = (entry.kind.name(), show_nodes(entry.nodes & !(1 << entry.node)));
        lines.push((entry.from, format!("n{} !{name} {nodes} until {}", entry.node, ms(entry.until))));
    }
    lines.sort_by_key(|(at, line)| (*at, line.starts_with("VIOLATION"), line.starts_with(' ')));
    let text: String = lines.iter().map(|(at, line)| format!("{:>10}  {line}\n", ms(*at))).collect();
    abbreviate(history, text)
}

/// Every request of a run.
pub fn transcript(history: &History) -> String {
    abbreviate(
        history,
        history.calls.iter().map(|call| format!("{:>10}  {}\n", ms(call.sent), show_call(call))).collect(),
    )
}

fn show_call(call: &Call) -> String {
    let reply = call.reply().map_or("no reply".to_owned(), ToString::to_string);
    let when = if call.finished == call.sent { String::new() } else { format!(" at {}", ms(call.finished)) };
    format!("n{} {} -> {reply}{when}", call.node, call.words.join(" "))
}

/// Writes `j017#1:AbCd` for the ID of the second job with the body `j017`. The last part is from the ID.
pub fn abbreviate(history: &History, mut text: String) -> String {
    let mut counts: BTreeMap<&str, u32> = BTreeMap::new();
    for job in &history.jobs {
        let count = counts.entry(&job.body).or_default();
        text = text.replace(&job.id, &format!("{}#{count}:{}", job.body, &job.id[11..15]));
        *count += 1;
    }
    text
}

#[derive(Debug, Default)]
pub struct Totals {
    pub runs: u64,
    pub aimed_runs: u64,
    pub runs_with_faults: u64,
    /// For each run that failed: the tier of its most serious violation, and whether it was aimed.
    pub failed: Vec<(u8, bool)>,
    /// The seeds that broke each rule.
    pub by_kind: BTreeMap<(Symptom, &'static str), Vec<u64>>,
    /// How many jobs ended in each way.
    pub ends: BTreeMap<&'static str, u64>,
    pub disruptions: BTreeMap<&'static str, u64>,
    pub requests: u64,
    pub jobs: u64,
    /// The total simulated time, in microseconds.
    pub simulated: u64,
}

impl Totals {
    pub fn add(&mut self, seed: u64, is_aimed: bool, outcome: &Outcome) {
        let has_fault = outcome.history.timeline.entries.iter().any(|entry| !entry.kind.is_routine());
        self.runs += 1;
        self.aimed_runs += u64::from(is_aimed);
        self.runs_with_faults += u64::from(has_fault);
        self.requests += outcome.history.calls.len() as u64;
        self.jobs += outcome.history.jobs.len() as u64;
        self.simulated += outcome.history.end;
        self.failed.extend(outcome.tier().map(|tier| (tier, is_aimed)));
        for violation in &outcome.violations {
            let seeds = self.by_kind.entry((Symptom::of(violation.kind), violation.kind)).or_default();
            if seeds.last() != Some(&seed) {
                seeds.push(seed);
            }
        }
        outcome.ends.iter().for_each(|(end, count)| *self.ends.entry(end).or_default() += count);
        for entry in &outcome.history.timeline.entries {
            *self.disruptions.entry(entry.kind.name()).or_default() += 1;
        }
    }

    /// How many runs failed with a violation of this tier, and none of a more serious one.
    pub fn failures_of_tier(&self, tier: u8) -> usize {
        self.failed.iter().filter(|(own, _)| *own == tier).count()
    }

    pub fn summary(&self) -> String {
        let Totals { runs, aimed_runs, runs_with_faults, requests, jobs, ends, disruptions, .. } = self;
        let hours = self.simulated as f64 / SECOND as f64 / 3600.0;
        let mut text = format!("{runs} runs ({aimed_runs} aimed, {runs_with_faults} with faults), ");
        let _ = writeln!(text, "{hours:.1} cluster-hours, {requests} requests, {jobs} jobs");
        let _ = writeln!(text, "operations and faults: {disruptions:?}\nends of jobs: {ends:?}");
        for tier in [1, 2] {
            let aimed = self.failed.iter().filter(|failure| **failure == (tier, true)).count();
            let _ =
                writeln!(text, "tier {tier}: {} failed runs ({aimed} aimed)", self.failures_of_tier(tier));
            for ((symptom, kind), seeds) in
                self.by_kind.iter().filter(|((symptom, _), _)| symptom.tier() == tier)
            {
                let mut seeds = seeds.clone();
                seeds.sort_unstable();
                let _ =
                    writeln!(text, "{:>6}  {:<20} {kind:<29} seeds {seeds:?}", seeds.len(), symptom.name());
            }
        }
        text
    }
}
