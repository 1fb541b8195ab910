//! Owned copies of add requests. A request borrows from the connection's read buffer, which is valid only for
//! one call of the engine. So a request that has to wait is copied: while the node joins its cluster, or
//! while the fencing token of an ACKJOB … THEN is checked.

use crate::engine::api::request::nested::AddRequest;
use crate::engine::api::request::{AddJobs, BatchKeys};
use crate::engine::api::{AddJob, AddUnique, Unique};
use crate::types::{BodyArg, Millis};

/// ADDJOB in any form, or ADDJOBS.
#[derive(Debug)]
pub(crate) struct OwnedAdd {
    queue: Box<[u8]>,
    /// The job, with an empty queue name.
    job: AddJob<'static>,
    form: Form,
}

/// Which command the request came from, with the arguments that only that command has.
#[derive(Debug)]
enum Form {
    Plain,
    Unique(Unique),
    Batch(Vec<BodyArg<'static>>, Option<BatchKeys>, Vec<u32>),
}

impl OwnedAdd {
    pub(crate) fn plain(job: AddJob<'_>) -> OwnedAdd {
        OwnedAdd { queue: job.queue.into(), job: job.without_queue(), form: Form::Plain }
    }

    pub(crate) fn unique(AddUnique { job, unique }: AddUnique<'_>) -> OwnedAdd {
        OwnedAdd { form: Form::Unique(unique), ..OwnedAdd::plain(job) }
    }

    pub(crate) fn batch(AddJobs { model, bodies, keys, costs }: AddJobs<'_>) -> OwnedAdd {
        let bodies = bodies.into_iter().map(|body| BodyArg::Kept(body.into_body())).collect();
        OwnedAdd { form: Form::Batch(bodies, keys, costs), ..OwnedAdd::plain(model) }
    }

    pub(crate) fn job_mut(&mut self) -> &mut AddJob<'static> {
        &mut self.job
    }

    /// The producer's timeout; zero if it has none.
    pub(crate) fn timeout(&self) -> Millis {
        self.job.timeout
    }

    /// The bytes that the request counts for in memory accounting.
    pub(crate) fn bytes(&self) -> usize {
        let bodies = if let Form::Batch(bodies, ..) = &self.form { &bodies[..] } else { &[] };
        size_of::<OwnedAdd>() + self.job.body.len() + bodies.iter().map(|body| body.len()).sum::<usize>()
    }

    /// Calls `run` with the original request.
    pub(crate) fn run(self, run: impl FnOnce(AddRequest<'_>)) {
        let job = AddJob { queue: &self.queue, ..self.job };
        run(match self.form {
            Form::Plain => AddRequest::Job(job),
            Form::Unique(unique) => AddRequest::Unique(AddUnique { job, unique }),
            Form::Batch(bodies, keys, costs) => {
                AddRequest::Batch(AddJobs { model: job, bodies, keys, costs })
            }
        });
    }
}

/// The job that ACKJOB … THEN adds.
#[derive(Debug)]
pub(crate) struct OwnedThen {
    queue: Box<[u8]>,
    /// The job, with an empty queue name.
    pub(crate) job: AddJob<'static>,
    unique: Unique,
}

impl OwnedThen {
    pub(crate) fn new(AddUnique { job, unique }: AddUnique<'_>) -> OwnedThen {
        OwnedThen { queue: job.queue.into(), job: job.without_queue(), unique }
    }

    /// Calls `run` with the original request.
    pub(crate) fn run(self, run: impl FnOnce(AddUnique<'_>)) {
        run(AddUnique { job: AddJob { queue: &self.queue, ..self.job }, unique: self.unique });
    }
}
