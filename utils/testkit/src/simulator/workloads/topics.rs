//! Topics: each message becomes one job in each bound queue whose filter lets it pass, and none in the others.
//!
//! This is one of the feature workloads of `mod.rs`. A topic is a queue with bindings (QBIND), and a message is a
//! job that is added to it.

use super::super::rng::Rng;
use super::{Book, CheckContext, Delivery, Move, Play, TERMS, Verdict, demand};

pub struct Topics;

impl Play for Topics {
    /// A node that has lost its bindings queues the message in the topic itself.
    fn queues(&self) -> &'static [&'static str] {
        &["all", "odd", "topic"]
    }

    fn setup(&self) -> &'static [&'static str] {
        &["QBIND topic all", "QBIND topic gone", "QBIND topic odd WHERE rest_=_1", "QUNBIND topic gone"]
    }

    fn produce(&self, book: &mut Book, _: &mut Rng, now: u64) -> Move {
        book.add(1, now, |number| format!("ADDJOB topic {number} 2000 {TERMS} ATTR rest {}", number % 2))
    }

    fn check(&self, cx: &CheckContext<'_>, delivery: &Delivery) -> Verdict {
        let number = delivery.number;
        demand(delivery.queue != "odd" || number % 2 == 1, "filter passed by", || {
            format!("message {number} is not odd")
        })?;
        cx.must_be_one_job(delivery)
    }

    fn check_at_rest(&self, cx: &CheckContext<'_>, number: usize) -> Verdict {
        // An even message must reach `all`, and an odd one both `all` and `odd`.
        self.queues()[..=number % 2].iter().try_for_each(|queue| cx.must_be_delivered(number, queue))
    }
}
