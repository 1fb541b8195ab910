//! Finds out whether a callback waits for itself.
//!
//! A callback may be among its own descendants, as when it is the successor of one of its members. That is harmless, unless another
//! waiting callback is on the way. Several ways can lead to one job, which has only one line, so the others are noted here.

use std::collections::BTreeSet;

use super::record::{InnerNumber, InnerStage, LineNumber, Record};
use crate::types::JobId;

/// What has led to a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Way {
    /// It is the successor or the redrive of this line's job.
    Line(LineNumber),
    /// It is a member of this inner batch.
    Inner(InnerNumber),
}

#[derive(Debug, Default)]
pub(super) struct Ways {
    to_callback: Vec<Way>,
    /// The further ways to jobs that have a line.
    to_lines: BTreeSet<(LineNumber, Way)>,
}

impl Ways {
    /// Notes a way to a line's job, or without a line to the callback.
    pub(super) fn note(&mut self, way: Way, line: Option<LineNumber>) {
        match line {
            Some(line) => _ = self.to_lines.insert((line, way)),
            None => self.to_callback.push(way),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        2 * self.to_lines.len() * size_of::<(LineNumber, Way)>()
    }
}

/// Returns a descendant that waits for the callback.
pub(super) fn find(record: &Record) -> Option<JobId> {
    let (mut unvisited, mut visited) = (record.ways.to_callback.clone(), BTreeSet::new());
    while let Some(way) = unvisited.pop() {
        match way {
            _ if !visited.insert(way) => {}
            Way::Inner(number) => match &record.inners[number as usize] {
                inner if inner.stage == InnerStage::Waiting => return Some(inner.job),
                inner => unvisited.push(Way::Line(inner.line)),
            },
            Way::Line(line) => {
                let further = record.ways.to_lines.range((line, Way::Line(0))..(line + 1, Way::Line(0)));
                unvisited.extend(further.map(|(_, way)| *way));
                unvisited.extend(record.lines[line as usize].parent.map(Way::Inner));
            }
        }
    }
    record.blocked_in_group
}
