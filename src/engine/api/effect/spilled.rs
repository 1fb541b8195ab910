//! Tracks the spilled bodies that the effects of one engine step refer to. The engine performs no I/O, so its
//! driver reads them.
//!
//! There are two kinds of reads. A `PendingBody` belongs to a reply or a message, which the driver holds back
//! until the read is complete. A `Fetch` is for the engine itself, and is passed back to it as an input.

use std::collections::BTreeMap;

use super::{Effects, JobRow, Outgoing, RowBody};
use crate::bus::Message;
use crate::engine::api::spill::Fetch;
use crate::types::{JobId, PendingBody, SpilledBody};

#[derive(Debug, Default)]
pub(super) struct SpilledBodies {
    reads: Vec<PendingBody>,
    /// The index in `reads` for each job that is reported as `JobDetails`, which has no field for a pending
    /// read.
    shown: BTreeMap<JobId, u32>,
    fetches: Vec<Fetch>,
}

impl Effects {
    /// Whether the driver must read spilled bodies for this step.
    #[inline]
    pub fn needs_reads(&self) -> bool {
        self.spilled.is_some()
    }

    #[cold]
    #[inline(never)]
    pub(super) fn forget_reads(&mut self) {
        self.spilled = None;
    }

    /// The reads that replies and messages wait for.
    pub fn pending_bodies(&self) -> &[PendingBody] {
        self.spilled.as_ref().map_or(&[], |spilled| &spilled.reads)
    }

    /// Removes and returns the reads that the engine itself waits for.
    pub fn take_fetches(&mut self) -> Vec<Fetch> {
        self.spilled.as_mut().map(|spilled| std::mem::take(&mut spilled.fetches)).unwrap_or_default()
    }

    /// The read for a job whose details lack their body.
    pub fn shown_body(&self, id: &JobId) -> Option<&PendingBody> {
        let spilled = self.spilled.as_ref()?;
        Some(&spilled.reads[*spilled.shown.get(id)? as usize])
    }

    /// The read for a row whose body is spilled.
    #[inline]
    pub(crate) fn pending_body(&self, row: &JobRow) -> Option<&PendingBody> {
        self.read_for(&row.body)
    }

    /// The reads for the bodies that [`Effects::message`] leaves empty for now, in the order of the message.
    pub fn missing_bodies(&self, outgoing: &Outgoing) -> Vec<PendingBody> {
        let of_images = |first: u32, len: u32| {
            self.images[first as usize..][..len as usize]
                .iter()
                .filter_map(|image| self.read_for(&image.body))
        };
        let reads: Vec<&PendingBody> = match outgoing {
            Outgoing::Notice { .. } | Outgoing::End { .. } => Vec::new(),
            Outgoing::ReplJob { image, .. } | Outgoing::SyncJob { image, .. } => {
                of_images(image.0, 1).collect()
            }
            Outgoing::YourJobs { images } => of_images(images.first, images.len).collect(),
            Outgoing::ReplJobs { image, siblings } => {
                let others = &self.siblings[siblings.first as usize..][..siblings.len as usize];
                of_images(image.0, 1)
                    .chain(others.iter().filter_map(|(.., body)| self.read_for(body)))
                    .collect()
            }
            Outgoing::Other(message) => self.shown_in(message).into_iter().collect(),
        };
        reads.into_iter().filter(|read| read.bytes().is_none()).cloned().collect()
    }

    /// Clones a prebuilt message, and fills in its spilled body if it has one.
    pub(super) fn other_message(&self, message: &Message<'static>) -> Message<'static> {
        let mut copy = message.clone();
        if let Some(read) = self.shown_in(message) {
            copy.fill_bodies(std::slice::from_ref(read));
        }
        copy
    }

    /// Returns the read for the job in a KEYIS or a SHOWN, which answer SHOW. No other prebuilt message has one.
    fn shown_in(&self, message: &Message<'_>) -> Option<&PendingBody> {
        match message {
            Message::KeyIs { job: Some(job), .. } => self.shown_body(&job.id),
            Message::Shown { views, .. } => self.shown_body(&views.last()?.job.id),
            _ => None,
        }
    }

    #[inline]
    fn read_for(&self, body: &RowBody) -> Option<&PendingBody> {
        match body {
            RowBody::Spilled(index) => Some(&self.pending_bodies()[*index as usize]),
            RowBody::Inline(_) | RowBody::Shared(_) => None,
        }
    }

    /// Returns the bytes of a read, which are empty until the read has succeeded.
    #[cold]
    pub(super) fn spilled_bytes(&self, index: u32) -> &[u8] {
        self.pending_bodies()[index as usize].bytes().unwrap_or_default()
    }

    /// Requests a body, and returns the index of the read in `pending_bodies`.
    #[cold]
    #[inline(never)]
    pub(super) fn add_read(&mut self, id: &JobId, at: SpilledBody) -> u32 {
        let reads = &mut self.spilled.get_or_insert_default().reads;
        reads.push(PendingBody::whole(*id, at));
        reads.len() as u32 - 1
    }

    /// Requests the spilled body of a job whose details are in a reply or message.
    pub(crate) fn request_body_for_details(&mut self, id: JobId, at: SpilledBody) {
        let index = self.add_read(&id, at);
        self.spilled.get_or_insert_default().shown.insert(id, index);
    }

    pub(crate) fn fetch(&mut self, fetch: Fetch) {
        self.spilled.get_or_insert_default().fetches.push(fetch);
    }
}
