//! Begins the searches of the commands that name a job by its key: SHOW KEY and CANCEL KEY.

use super::{KeyLookups, KeyOperation, Waiter};
use crate::engine::api::ClientId;
use crate::engine::api::request::{JobKey, KeyRequest, ShowGlobal};
use crate::engine::local::Local;
use crate::types::KeyMark;

impl KeyLookups {
    /// Executes SHOW KEY or CANCEL KEY.
    pub(crate) fn ask_about_key(&mut self, local: &mut Local, client: ClientId, request: &KeyRequest<'_>) {
        let (queue, name, operation) = match request {
            KeyRequest::Show { queue, key } => (queue, key, KeyOperation::Show(None)),
            KeyRequest::Cancel { queue, key } => (queue, key, KeyOperation::Cancel),
        };
        self.search(local, KeyMark::new(queue, name), queue, name, Waiter::new(Some(client), operation));
    }

    /// Finds the ID for a SHOW KEY with options. `Event::KeyedJobFound` passes it on.
    pub(crate) fn find_for_show(&mut self, local: &mut Local, client: ClientId, mut show: Box<ShowGlobal>) {
        let JobKey { queue, key } = show.key.take().expect("the caller has checked it");
        let waiter = Waiter::new(Some(client), KeyOperation::Show(Some(show)));
        self.search(local, KeyMark::new(&queue, &key), &queue, &key, waiter);
    }
}
