//! Keeps the dashboard's job searches, which may read all bodies of the cluster, from slowing down other requests.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::task::Poll;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::net::http::caller::Caller;
use crate::net::http::request::Request;
use crate::net::http::session::HALF_CLOSE_GRACE;
use crate::net::http::socket::Socket;

/// How many searches of one user run at the same time. Further ones wait, and delay no other user and no other view.
const SEARCHES_PER_USER: usize = 2;

/// A semaphore for each user who is searching.
#[derive(Default)]
pub(in crate::net::http) struct Searches(RefCell<BTreeMap<Vec<u8>, Weak<Semaphore>>>);

impl Searches {
    /// Waits until the caller may start another search, which lasts until the permit is dropped.
    pub(super) async fn begin(&self, caller: &Caller) -> OwnedSemaphorePermit {
        self.semaphore_of(caller.user.name()).acquire_owned().await.expect("no code closes these semaphores")
    }

    fn semaphore_of(&self, user: &[u8]) -> Arc<Semaphore> {
        let mut users = self.0.borrow_mut();
        users.get(user).and_then(Weak::upgrade).unwrap_or_else(|| {
            let semaphore = Arc::new(Semaphore::new(SEARCHES_PER_USER));
            users.retain(|_, known| known.strong_count() > 0);
            users.insert(user.to_vec(), Arc::downgrade(&semaphore));
            semaphore
        })
    }
}

pub(in crate::net::http) fn is_search(request: &Request) -> bool {
    matches!(request.path(), "/api/jobs" | "/api/job-ids" | "/api/resume")
}

/// Runs a search, and abandons it soon after its client has closed the connection. Returns `None` in that case.
pub(in crate::net::http) async fn while_connected<T>(
    client: &Socket,
    search: impl Future<Output = T>,
) -> Option<T> {
    let mut search = pin!(search);
    let before_close = poll_fn(|context| match search.as_mut().poll(context) {
        Poll::Ready(result) => Poll::Ready(Some(result)),
        Poll::Pending => client.poll_closed(context).map(|()| None),
    });
    match before_close.await {
        Some(result) => Some(result),
        // The client may have closed only its own side, and still be reading.
        None => timeout(HALF_CLOSE_GRACE, search).await.ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_users_searches_wait_only_for_each_other() {
        let searches = Searches::default();
        let begin = |user: &[u8]| searches.semaphore_of(user).try_acquire_owned().ok();
        let running = [begin(b"shop"), begin(b"shop"), begin(b"shop"), begin(b"mail")];
        assert_eq!(running.each_ref().map(Option::is_some), [true, true, false, true]);
        drop(running);
        assert!(begin(b"shop").is_some());
        assert_eq!(searches.0.borrow().len(), 1, "users without a search are forgotten");
    }
}
