//! Topics: the client methods that bind queues to topics and list the bindings.

use std::time::Duration;

use super::{Client, Error, Reply, Resend, lossy, words};

/// A queue that gets the jobs of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Binding {
    /// The topic.
    pub topic: Vec<u8>,
    /// The queue.
    pub queue: Vec<u8>,
    /// The condition on a job's attributes, such as `total > 100`.
    pub filter: Option<String>,
}

impl Binding {
    fn from_reply(reply: &Reply) -> Option<Binding> {
        let [topic, queue, filter, ..] = reply.elements()? else { return None };
        let filter = filter.bytes().filter(|filter| !filter.is_empty()).map(lossy);
        Some(Binding { topic: topic.bytes()?.to_vec(), queue: queue.bytes()?.to_vec(), filter })
    }
}

impl Client {
    /// QBIND: `queue` gets each job that is added to `topic` and that matches `filter`.
    pub fn bind(
        &mut self,
        topic: impl AsRef<[u8]>,
        queue: impl AsRef<[u8]>,
        filter: Option<&str>,
    ) -> Result<(), Error> {
        let mut command = words(&[b"QBIND", topic.as_ref(), queue.as_ref()]);
        command.extend(filter.into_iter().flat_map(|filter| ["WHERE".into(), filter.into()]));
        self.run(&command, Resend::Safe, Duration::ZERO).map(drop)
    }

    /// QUNBIND: whether the binding existed.
    pub fn unbind(&mut self, topic: impl AsRef<[u8]>, queue: impl AsRef<[u8]>) -> Result<bool, Error> {
        Ok(self.number(&words(&[b"QUNBIND", topic.as_ref(), queue.as_ref()]), Resend::Safe)? > 0)
    }

    /// QBINDINGS: the bindings of all topics.
    pub fn bindings(&mut self) -> Result<Vec<Binding>, Error> {
        self.rows(&words(&[b"QBINDINGS"]), Binding::from_reply)
    }
}
