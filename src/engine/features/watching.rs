//! Connects the [`JobWatch`](super::watch::JobWatch) with its users, WAITJOB and the batches: passes on their events and messages, and
//! then has them look at the jobs that have changed.

use super::FeatureSet;
use super::batches::{self, Batches};
use crate::bus::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::Event;
use crate::engine::runtime::event::Dependency;
use crate::types::{JobId, NodeIndex};

impl FeatureSet {
    /// Handles an event about a watched job, a job with members, or a request about one.
    pub(crate) fn on_batch_event(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        event: Event,
        out: &mut Effects,
    ) {
        self.with_batches(local, replicator, out, Batches::follow_up, |batches, cx| match event {
            Event::Dependency(Dependency::Changed(job)) => cx.watch.job_has_changed(cx.local, job, cx.out),
            Event::Dependency(event) => batches.on_event(cx, event),
            Event::WaitExplained(lookup) => batches.job_found(cx, lookup),
            Event::CallbackRepeated { client, job, members, reply } => {
                batches.check_repeat(cx, client, job, members, reply)
            }
            _ => unreachable!("the router passes only these events"),
        });
    }

    /// Handles a message about the ends of jobs, or about a batch.
    pub(crate) fn on_watch_message(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        sender: NodeIndex,
        message: Message<'_>,
        out: &mut Effects,
    ) {
        self.with_batches(local, replicator, out, Batches::follow_up, |batches, cx| match message {
            Message::AskBatch { .. } | Message::BatchIs { .. } => batches.on_message(cx, sender, message),
            _ => cx.watch.on_message(cx.local, sender, message, cx.out),
        });
    }

    /// Notes that a job is about to get a successor with these members.
    pub(super) fn note_split(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        job: JobId,
        members: Vec<JobId>,
        out: &mut Effects,
    ) {
        self.with_batches(
            local,
            replicator,
            out,
            |_, _| {},
            |batches, cx| batches.check_predecessor(cx, job, members),
        );
    }

    /// Runs one bounded batch of the due work of the watch and the batches.
    pub(super) fn continue_watching(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        out: &mut Effects,
    ) {
        let due = self.watch.next_deadline().into_iter().chain(self.batches.next_deadline()).min();
        if due.is_some_and(|at| at <= local.store.now) {
            self.with_batches(local, replicator, out, Batches::continue_batches, |_, cx| {
                cx.watch.continue_asking(cx.local, cx.out)
            });
        }
    }

    /// Runs `act`, tells the users of the watch what has changed, and then runs `work`.
    fn with_batches(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        out: &mut Effects,
        work: fn(&mut Batches, &mut batches::Context<'_>),
        act: impl FnOnce(&mut Batches, &mut batches::Context<'_>),
    ) {
        let cx = &mut batches::Context { local, replicator, watch: &mut self.watch, bulk: &self.bulk, out };
        act(&mut self.batches, cx);
        let news = cx.watch.take_news();
        news.changed.iter().for_each(|job| self.end_waits.job_has_changed(cx.local, cx.watch, *job, cx.out));
        self.batches.take_news(cx, &news);
        work(&mut self.batches, cx);
        cx.watch.settle(&mut cx.local.store);
        self.batches.settle(&mut cx.local.store);
    }
}
