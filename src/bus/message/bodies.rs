//! Fills in the job bodies of a bus message that was built while those bodies were still spilled to disk.

use super::Message;
use crate::types::{Body, BodyArg, JobId, PendingBody};

impl Message<'_> {
    /// Copies the bytes of completed reads into the jobs that they belong to. `reads` must be in the order of
    /// the message's jobs.
    pub fn fill_bodies(&mut self, reads: &[PendingBody]) {
        let mut reads = reads.iter().peekable();
        let mut fill = |id: JobId, body: &mut BodyArg<'_>| {
            if let Some(bytes) = reads.next_if(|read| read.job() == id).and_then(PendingBody::bytes) {
                *body = BodyArg::Kept(Body::copied(bytes));
            }
        };
        match self {
            Message::ReplJob { job, .. } | Message::SyncJob { job } => fill(job.id, &mut job.body),
            Message::KeyIs { job: Some(job), .. } => fill(job.id, &mut job.body),
            Message::Shown { views, .. } => {
                views.iter_mut().for_each(|view| fill(view.job.id, &mut view.job.body))
            }
            Message::YourJobs { jobs } => jobs.iter_mut().for_each(|job| fill(job.id, &mut job.body)),
            Message::ReplJobs { first, others } => {
                fill(first.id, &mut first.body);
                others.iter_mut().for_each(|job| fill(job.id, &mut job.body));
            }
            _ => {}
        }
        assert!(reads.next().is_none(), "every read belongs to a job of the message");
    }
}
