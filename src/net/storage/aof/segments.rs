//! Validates the segment files of spilled bodies when the AOF is loaded. Only headers are read, unless a header is
//! wrong.

use std::collections::BTreeSet;
use std::io;

use super::AofError;
use crate::aof::{Emptied, Names, SegmentFault, SegmentReader, emptied};
use crate::disk::OsFiles;
use crate::engine::Engine;
use crate::types::SegmentKey;

/// Reports to the engine which segments were emptied on a full disk. Call this before loading. Returns true if a
/// segment is empty without the marker for that, in which case jobs may be lost.
pub(super) fn note_emptied(files: &mut OsFiles, names: &Names, engine: &mut Engine) -> io::Result<bool> {
    let mut may_have_lost = false;
    for number in engine.segments().header_only() {
        let file = names.segment(number);
        match emptied(files, &file, number)
            .map_err(|error| io::Error::new(error.kind(), format!("{file}: {error}")))?
        {
            Some(Emptied::Marked(key)) => engine.segments_mut().set_emptied(number, key),
            Some(Emptied::Unmarked) => {
                tracing::error!(
                    file,
                    "a segment has lost its bodies; unless version 0.2.0 emptied it on a full disk, jobs are missing"
                );
                engine.segments_mut().set_emptied(number, SegmentKey::NONE);
                may_have_lost = true;
            }
            None => {}
        }
    }
    Ok(may_have_lost)
}

/// Fails if a referenced segment is missing, truncated or foreign. Call this after loading. The right file may exist
/// elsewhere, and without it the deliveries of its jobs would fail. `is_new` identifies the segments that the load has
/// created, which can reuse the numbers of missing ones.
pub(super) fn check(
    files: &mut OsFiles,
    names: &Names,
    engine: &Engine,
    is_new: impl Fn(u32) -> bool,
) -> Result<(), AofError> {
    let mut reader = SegmentReader::default();
    let faulty = |at| Some((at, reader.fault(files, names, at)?));
    let faults: Vec<_> = engine.segments().last_bodies().filter_map(faulty).collect();
    // A fault in a segment that this load has written means that the original with its number is missing.
    let replaced = faults.iter().map(|(at, _)| at.segment).filter(|number| is_new(*number));
    let missing: BTreeSet<u32> = engine.segments().missing().chain(replaced).collect();
    if let Some(first) = missing.first() {
        tracing::error!(
            segments = missing.len(),
            "files with the bodies of jobs are missing; put them back, or drop their jobs with disque-check-aof --fix"
        );
        return Err(AofError::Io(io::Error::other(format!(
            "the segment {} is missing; put it back, or drop its jobs with disque-check-aof --fix",
            names.segment(*first)
        ))));
    }
    let Some((at, fault)) = faults.first() else { return Ok(()) };
    let what = match fault {
        SegmentFault::CutOff => "is cut off",
        SegmentFault::Foreign => "is foreign: it is from another node or another backup",
    };
    Err(AofError::Io(io::Error::other(format!(
        "{} {what} (wrong segments: {}); put the right files back, or drop their jobs with disque-check-aof --fix",
        names.segment(at.segment),
        faults.len()
    ))))
}
