//! Turns a handler's panic into a [`Failure`] with its file and line, which only a panic hook can see.

use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use super::Failure;

thread_local! {
    /// Where this thread has last panicked.
    static LOCATION: Cell<Option<String>> = const { Cell::new(None) };
}

/// Installs a hook that records the location of a panic, and then calls the application's hook.
pub(super) fn record_locations() {
    static INSTALL: Once = Once::new();
    // A thread that is unwinding may not change the hook.
    if std::thread::panicking() {
        return;
    }
    INSTALL.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            _ = LOCATION.try_with(|location| location.set(info.location().map(ToString::to_string)));
            previous(info);
        }));
    });
}

/// Runs a handler's code. The location is missing if the application has replaced the hook.
pub(super) fn catch<T>(work: impl FnOnce() -> T) -> Result<T, Failure> {
    // `resume_unwind` calls no hook, and must not get the location of an earlier panic.
    LOCATION.set(None);
    panic::catch_unwind(AssertUnwindSafe(work)).map_err(|payload| {
        let message =
            payload.downcast_ref::<String>().map(String::as_str).or(payload.downcast_ref::<&str>().copied());
        let location = LOCATION.take().map(|location| format!("\n    at {location}")).unwrap_or_default();
        Failure::from(format!("the handler panicked: {}{location}", message.unwrap_or("no message")))
    })
}

/// Polls a handler's future, which ends with a failure if it panics.
#[cfg(feature = "tasks")]
pub(super) fn poll<T>(
    future: std::pin::Pin<&mut (impl Future<Output = Result<T, Failure>> + ?Sized)>,
    context: &mut std::task::Context<'_>,
) -> std::task::Poll<Result<T, Failure>> {
    catch(|| future.poll(context)).unwrap_or_else(|failure| Err(failure).into())
}
