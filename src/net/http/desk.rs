//! Where the event loop answers the questions of the HTTP threads.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use super::{HttpTls, MAX_CONNECTIONS, Settings, Shared};
use crate::admin::HttpFacts;
use crate::engine::{AskPiece, ClientId, Input, Request};
use crate::net::server::Server;
use crate::types::{JobSearch, NodeId, Piece};

/// Something that a thread wants done in the event loop, between two steps. It carries where its answer goes.
pub(super) type Question = Box<dyn FnOnce(&mut Server) + Send>;

/// For how long questions are answered in one turn; a question that was begun is answered to its end.
const SHARE_OF_TURN: Duration = Duration::from_millis(1);

/// Questions to nodes that may be open. The oldest are given up: those who asked do not wait for ever.
const MAX_OPEN: usize = 64 * MAX_CONNECTIONS;

/// The open questions, and their cost.
pub(crate) struct Desk {
    questions: Receiver<Question>,
    shared: Arc<Shared>,
    /// There may be questions.
    is_due: bool,
    /// Who waits for what a node knows, by the numbers of the questions.
    open: VecDeque<(u64, SyncSender<Piece<'static>>)>,
    last_number: u64,
    spent: Duration,
    longest: Duration,
}

impl Desk {
    pub(super) fn new(questions: Receiver<Question>, shared: Arc<Shared>) -> Desk {
        Desk {
            questions,
            shared,
            is_due: false,
            open: VecDeque::new(),
            last_number: 0,
            spent: Duration::ZERO,
            longest: Duration::ZERO,
        }
    }

    /// A thread has woken the loop; perhaps for a question.
    pub(crate) fn woken(&mut self) {
        self.is_due = true;
    }

    /// Whether the next turn must not wait.
    pub(crate) fn is_due(&self) -> bool {
        self.is_due
    }

    /// A node has answered.
    pub(in crate::net) fn piece_came(&mut self, question: u64, piece: &Piece<'static>) {
        if let Some(at) = self.open.iter().position(|(number, _)| *number == question)
            && let Some((_, waits)) = self.open.remove(at)
        {
            // Nobody waits any more if it took too long.
            let _ = waits.send(piece.clone());
        }
    }

    /// New connections use this from now on.
    pub(in crate::net) fn encrypt_with(&self, tls: Option<HttpTls>) {
        *self.shared.tls.write() = tls;
    }

    /// What it has cost so far.
    pub(super) fn facts(&self) -> HttpFacts {
        let nanos = |span: Duration| u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        HttpFacts {
            requests: self.shared.requests.lock().iter().map(|(code, count)| (*code, *count)).collect(),
            loop_nanos: nanos(self.spent),
            longest_nanos: nanos(self.longest),
        }
    }
}

impl Server {
    /// Tells the HTTP threads the users, and the parameters that may change while the server runs.
    pub(in crate::net) fn configure_http(&self) {
        if let Some(desk) = &self.http {
            *desk.shared.settings.write() = Settings::of(&self.config, &self.users);
        }
    }

    /// The users are loaded: the HTTP threads may accept connections.
    pub(in crate::net) fn open_http(&self) {
        if let Some(desk) = &self.http {
            desk.shared.configured.get_or_init(|| ());
        }
    }

    /// Asks a node for a piece of what it knows; see `engine/pieces.rs`. The answer comes when the node has given it, if ever.
    pub(super) fn ask_piece(
        &mut self,
        node: NodeId,
        cursor: u64,
        search: Option<JobSearch<'static>>,
    ) -> Receiver<Piece<'static>> {
        let (waits, answer) = sync_channel(1);
        let desk = self.http.as_mut().expect("it has asked");
        desk.last_number += 1;
        let question = desk.last_number;
        desk.open.push_back((question, waits));
        if desk.open.len() > MAX_OPEN {
            desk.open.pop_front();
        }
        let request = Request::AskPiece(Box::new(AskPiece { node, question, cursor, search }));
        self.step(Input::Request { client: ClientId::NOBODY, request }, u32::MAX);
        answer
    }

    /// Answers questions for a small part of a turn; the rest waits for the next.
    pub(in crate::net) fn answer_questions(&mut self) {
        if !self.http.as_ref().is_some_and(Desk::is_due) {
            return;
        }
        let begin = Instant::now();
        let mut before = begin;
        loop {
            let desk = self.http.as_mut().expect("it was just seen");
            let Ok(question) = desk.questions.try_recv() else {
                desk.is_due = false;
                return;
            };
            question(self);
            let after = Instant::now();
            let desk = self.http.as_mut().expect("questions leave it");
            desk.spent += after - before;
            desk.longest = desk.longest.max(after - before);
            before = after;
            if after - begin >= SHARE_OF_TURN {
                return;
            }
        }
    }
}
