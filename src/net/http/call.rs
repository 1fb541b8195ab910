//! The calls that the HTTP thread can send to the event loop.
//!
//! The event loop owns the engine and all other server state. It answers calls between two engine steps
//! (`mailbox.rs`).

use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use serde_json::Value;
use tokio::sync::oneshot;

use super::dashboard::policy::{Row, Table};
use super::gather::Overview;
use super::health::Readiness;
use crate::engine::{Engine, HandedJob};
use crate::net::connections::Deliveries;
use crate::net::security::HttpDenial;
use crate::types::pages::{Answer, PageRequest, Report};
use crate::types::{NodeId, UnixMillis};

/// A function that reads the engine. It also receives the time of the current event-loop iteration.
type ReadEngine = Box<dyn FnOnce(&Engine, UnixMillis) + Send>;

/// The pages of the nodes that have answered in time.
pub(super) type Pages = Vec<(NodeId, Answer)>;

/// One request to the event loop.
pub(in crate::net) enum Call {
    /// Checks that the event loop is running.
    Ping(Responder<()>),
    /// Runs a function that reads the engine.
    Engine(ReadEngine),
    /// Reads the rows of policies or bindings.
    Table(Table, Responder<Vec<Row>>),
    /// Asks each node for one page.
    Pages(Vec<(NodeId, PageRequest)>, Responder<Pages>),
    Readiness(Responder<Readiness>),
    Overview(Responder<Overview>),
    /// The node's metrics as text, and its start time.
    Metrics(Responder<(String, UnixMillis)>),
    /// This node's ID and report.
    Report(Report, Responder<(NodeId, Value)>),
    /// Opens a client connection for the commands of an HTTP connection.
    Session {
        peer: String,
        deliveries: Arc<Deliveries>,
        to: Responder<io::Result<UnixStream>>,
    },
    /// Returns jobs to their queues because the response that contained them was not sent.
    NotReached(Vec<HandedJob>),
    /// Logs a request that was answered with 401 or 403.
    Denied(HttpDenial),
}

impl Call {
    /// Whether the call reads state that is incomplete until the AOF is loaded. The mailbox drops such calls during
    /// loading.
    pub(super) fn needs_loaded_aof(&self) -> bool {
        matches!(self, Call::Engine(_) | Call::Table(..) | Call::Pages(..) | Call::Report(..))
    }
}

/// Where the result of a call goes.
pub(in crate::net) struct Responder<T>(oneshot::Sender<T>);

impl<T> Responder<T> {
    pub(super) fn channel() -> (Responder<T>, oneshot::Receiver<T>) {
        let (sender, receiver) = oneshot::channel();
        (Responder(sender), receiver)
    }

    /// Computes and sends the result, unless nobody waits for it any more.
    pub(in crate::net) fn answer(self, result: impl FnOnce() -> T) {
        if !self.0.is_closed() {
            let _ = self.0.send(result());
        }
    }
}
