//! The conversions of `disque-check-aof` to and from the format of RC1.
//!
//! The output has the jobs that a restart would load. The input is read twice: first for the final state of
//! each job, then for the jobs themselves. Memory use is therefore a few hundred bytes per job, whatever the
//! size of the bodies.

use std::io;
use std::path::Path;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use rand::TryRng as _;
use rand::rngs::SysRng;

use super::files::{self, append, split};
use super::segments::{self, Inliner};
use super::unfinished::Unfinished;
use super::{INVALID, Terminal, VALID, path_text, print_line};
use crate::aof::{
    BaseFrames, Chain, FileLayer as _, JobRecord, Names, Origin, Record, Rewriter, Standing, encode_rc1,
};
use crate::disk::{Lock, OsFiles};
use crate::types::{JobId, NodeId, UnixMillis};

/// The state of a job after all records.
#[derive(Debug, Default)]
struct FinalState {
    /// The ordinal number of the `Job` record that counts.
    record: u64,
    /// The job's mutable state (counters, flags, due time), if a later record has changed it.
    standing: Option<Standing>,
    /// The nodes with a replica, if a later record has changed them.
    holders: Option<Vec<NodeId>>,
    acked: bool,
}

/// The result of the first pass.
#[derive(Debug)]
struct FinalStates {
    jobs: HashMap<JobId, FinalState, FixedState>,
    /// How many records have been applied.
    records: u64,
}

/// How many bytes are buffered before they are written.
pub(super) const BATCH_BYTES: usize = 1 << 20;

impl FinalStates {
    fn new() -> FinalStates {
        FinalStates { jobs: HashMap::with_hasher(FixedState::with_seed(0)), records: 0 }
    }

    fn apply(&mut self, record: &Record<'_>) {
        self.records += 1;
        match record {
            Record::Job(job) => match self.jobs.entry(job.image.id) {
                // As in the server: an acknowledgement is final, and the first RC1 record of a job wins.
                // RC1 records have no due time.
                Entry::Occupied(known) if known.get().acked || job.requeue_at == JobRecord::DUE_UNKNOWN => {}
                entry => drop(entry.insert(FinalState { record: self.records, ..FinalState::default() })),
            },
            Record::Standing(standing) => {
                if let Some(job) = self.jobs.get_mut(&standing.id) {
                    job.standing = Some(*standing);
                }
            }
            Record::Holders { id, holders } => {
                if let Some(job) = self.jobs.get_mut(id) {
                    job.holders = Some(holders.to_vec());
                }
            }
            Record::Acked(acked) => {
                self.jobs.entry(acked.id).or_default().acked = true;
            }
            Record::Forgotten { id } => drop(self.jobs.remove(id)),
            Record::Flushed => self.jobs.clear(),
            Record::Pause { .. } | Record::End { .. } | Record::Slots { .. } | Record::Trace { .. } => {}
        }
    }

    /// For the second pass: returns the job in its final state, if `record`, the record with this ordinal
    /// number, is the one that counts for a live job.
    fn final_record<'a>(&self, number: u64, record: Record<'a>) -> Option<Record<'a>> {
        let Record::Job(JobRecord { mut image, mut requeue_at }) = record else { return None };
        let job = self.jobs.get(&image.id).filter(|job| job.record == number && !job.acked)?;
        if let Some(standing) = &job.standing {
            image.nacks = standing.nacks;
            image.additional_deliveries = standing.additional_deliveries;
            image.flags = standing.flags;
            image.state = if standing.queued { JobRecord::QUEUED } else { JobRecord::ACTIVE };
            requeue_at = standing.requeue_at;
        }
        if let Some(holders) = &job.holders {
            image.nodes = holders.clone().into();
        }
        Some(Record::Job(JobRecord { image, requeue_at }))
    }
}

/// Reads `source` twice, and passes each live job to `write`. Returns the numbers of jobs and of faults.
fn convert(
    source: &Path,
    terminal: &mut Terminal<'_>,
    mut write: impl FnMut(&Record<'_>) -> io::Result<()>,
) -> io::Result<Result<(u64, u64), String>> {
    let _lock = segments::keep_segments(&split(source).0);
    let mut finals = FinalStates::new();
    let found = files::visit_records(source, terminal, |record| {
        finals.apply(&record);
        Ok(())
    })?;
    if let Err(error) = found.damages(source) {
        return Ok(Err(error));
    }
    let (mut number, mut jobs, mut lost, mut inliner) = (0, 0, 0, Inliner::new(source)?);
    let again = files::visit_records(source, terminal, |record| {
        number += 1;
        let Some(record) = finals.final_record(number, record) else { return Ok(()) };
        let Some(record) = inliner.inline(record) else {
            lost += 1;
            return Ok(());
        };
        jobs += 1;
        write(&record)
    })?;
    Ok(again.damages(source).map(|damages| (jobs, damages + lost)))
}

/// Prints the outcome of a conversion, and returns the exit status.
fn report_outcome(
    outcome: Result<(u64, u64), String>,
    output: &Path,
    terminal: &mut Terminal<'_>,
) -> io::Result<u8> {
    match outcome {
        Ok((jobs, 0)) => {
            print_line(terminal, &format!("{jobs} jobs written to {}", path_text(output))).map(|()| VALID)
        }
        Ok((jobs, damages)) => {
            let text = format!(
                "{jobs} jobs written to {}; {damages} damaged places of the source are left out",
                path_text(output)
            );
            print_line(terminal, &text).map(|()| INVALID)
        }
        Err(error) => print_line(terminal, &error).map(|()| INVALID),
    }
}

/// Writes the live jobs of `source` to the new file `output`, in RC1's format.
pub(super) fn to_rc1(source: &Path, output: &Path, terminal: &mut Terminal<'_>) -> io::Result<u8> {
    let (dir, name) = split(output);
    files::create_dir_durably(&dir, 0o700)?;
    let mut layer = OsFiles::new(&dir)?.with_access(files::access_in(&dir, source));
    if output.exists() {
        return print_line(terminal, &format!("{} exists; choose another name", path_text(output)))
            .map(|()| INVALID);
    }
    let temp_name = format!("{name}.tmp");
    let mut temp = Unfinished::default();
    temp.add(dir.join(&temp_name));
    let file = layer.create(&temp_name)?;
    let (mut bytes, mut at) = (Vec::new(), 0);
    let outcome = convert(source, terminal, |record| {
        encode_rc1(record, &mut bytes);
        if bytes.len() > BATCH_BYTES {
            at = append(&mut layer, &file, at, &mut bytes)?;
        }
        Ok(())
    })?;
    if outcome.is_err() {
        return report_outcome(outcome, output, terminal);
    }
    append(&mut layer, &file, at, &mut bytes)?;
    layer.sync(&file)?;
    layer.rename(&temp_name, &name)?;
    temp.keep();
    layer.sync_dir()?;
    report_outcome(outcome, output, terminal)
}

/// Writes the live jobs of the RC1 file `source` to a new append-only file named `output`.
pub(super) fn from_rc1(source: &Path, output: &Path, terminal: &mut Terminal<'_>) -> io::Result<u8> {
    if !super::options::is_rc1(source)? {
        return print_line(terminal, &format!("{} is no append-only file of RC1", path_text(source)))
            .map(|()| INVALID);
    }
    if !files::is_single(source) {
        let text =
            format!("{0} goes on in files of this server; --to-rc1 converts them all", path_text(source));
        return print_line(terminal, &text).map(|()| INVALID);
    }
    write_base(source, output, terminal, |terminal, write| convert(source, terminal, write))
}

/// The numbers of written jobs and of faults, or the reason why nothing was written.
type Outcome = Result<(u64, u64), String>;

/// Creates a base with the records that `fill` writes, and its empty log.
fn write_base(
    source: &Path,
    output: &Path,
    terminal: &mut Terminal<'_>,
    fill: impl FnOnce(&mut Terminal<'_>, &mut dyn FnMut(&Record<'_>) -> io::Result<()>) -> io::Result<Outcome>,
) -> io::Result<u8> {
    let (dir, name) = split(output);
    let names = Names::new(&name);
    files::create_dir_durably(&dir, 0o700)?;
    let _lock = Lock::take_with_access(&dir.join(names.lock()), files::access_in(&dir, source))
        .map_err(io::Error::other)?;
    let mut layer = OsFiles::new(&dir)?.with_access(files::access_in(&dir, source));
    if names.chain(&layer.list()?) != Ok(Chain::default()) {
        let text = format!("there are files of {} already; choose another name", path_text(output));
        return print_line(terminal, &text).map(|()| INVALID);
    }
    let mut written = Unfinished::default();
    [names.base(1), names.unfinished_base(1), names.log(1)]
        .into_iter()
        .for_each(|name| written.add(dir.join(name)));
    written.add(dir.join(names.live_mark()));
    layer.create(&names.live_mark())?;
    let mut rewriter = Rewriter::new(layer, names, &Chain::default());
    rewriter.make_log(1, origin()?).map_err(failed)?;
    let base = origin()?;
    rewriter.begin(1, base).map_err(failed)?;
    let (mut frames, mut bytes) = (BaseFrames::new(base.salt), Vec::new());
    let outcome = fill(terminal, &mut |record| {
        frames.add(record, &mut bytes);
        if bytes.len() > BATCH_BYTES {
            rewriter.write(&bytes).map_err(failed)?;
            bytes.clear();
        }
        Ok(())
    })?;
    if outcome.is_err() {
        return report_outcome(outcome, output, terminal);
    }
    frames.end(&mut bytes);
    rewriter.write(&bytes).map_err(failed)?;
    rewriter.finish().map_err(failed)?;
    written.keep();
    report_outcome(outcome, output, terminal)
}

/// Converts the failure of a file operation into an I/O error.
pub(super) fn failed(failure: crate::aof::Failure) -> io::Error {
    io::Error::other(format!("{}: {}", failure.call, failure.reason))
}

/// Returns the header fields for a file that this program writes. The node ID is zero, because no node wrote
/// it.
pub(super) fn origin() -> io::Result<Origin> {
    let mut salt = [0; 8];
    SysRng.try_fill_bytes(&mut salt).map_err(io::Error::other)?;
    let created: UnixMillis = files::now();
    Ok(Origin { created, node: NodeId::from_bytes([0; 20]), salt: u64::from_le_bytes(salt) })
}
