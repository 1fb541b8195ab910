//! Job chains: acknowledges a job and adds its successor in one command (ACKJOB … THEN).

use super::jobs::{job_id, unexpected};
use super::{AddOptions, Client, Error, JobId, Resend, rerun, words};

/// The job that ACKJOB … THEN adds.
#[derive(Clone, Debug)]
pub(super) struct Successor {
    queue: Vec<u8>,
    body: Vec<u8>,
    options: AddOptions,
}

impl Successor {
    pub(super) fn new(queue: &[u8], body: &[u8], options: &AddOptions) -> Successor {
        Successor { queue: queue.to_vec(), body: body.to_vec(), options: options.clone() }
    }
}

impl Client {
    /// ACKJOB … THEN: acknowledges a job and adds its successor, whose ID is returned. If that is refused, the job is not
    /// acknowledged. Repeating the call adds no second successor.
    pub fn chain(
        &mut self,
        id: &JobId,
        queue: impl AsRef<[u8]>,
        body: impl AsRef<[u8]>,
        options: &AddOptions,
    ) -> Result<JobId, Error> {
        self.ack_then(id, 0, None, &Successor::new(queue.as_ref(), body.as_ref(), options))
    }

    /// Like `chain`, and also stores the result of the acknowledged job, if there is one. A `token` of 0 means no
    /// fencing token.
    pub(super) fn ack_then(
        &mut self,
        id: &JobId,
        token: u64,
        result: Option<&[u8]>,
        next: &Successor,
    ) -> Result<JobId, Error> {
        rerun::refuse(&next.options)?;
        let mut command = words(&[b"ACKJOB", &id.text()]);
        if token > 0 {
            command.extend(words(&[b"TOKEN", token.to_string().as_bytes()]));
        }
        command.extend(result.into_iter().flat_map(|result| words(&[b"RESULT", result])));
        let timeout = super::options::millis(next.options.timeout).to_string();
        command.extend(words(&[b"THEN", b"ADDJOB", &next.queue, &next.body, timeout.as_bytes()]));
        command.extend(next.options.words.iter().cloned());
        let reply = self.run(&command, Resend::Safe, next.options.timeout)?;
        job_id(&reply).ok_or_else(|| unexpected(&command, &reply))
    }
}
