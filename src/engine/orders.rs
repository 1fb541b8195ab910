//! What an operator does to all jobs that he looks for: has them queued now, or ends them. ENQUEUE IN and CANCEL IN.
//!
//! The node that is told tells the others. Each sees to the jobs that it tells of (`pieces.rs`), so that no job is seen to twice,
//! piece by piece, and says at the end how many there were. Dead letters that are queued go back to where they come from, as
//! with MOVE.
//!
//! Who waits for an answer gets it when all nodes have finished, or after a minute with what was done by then; the work goes on.

use super::Engine;
use super::effect::{Effects, Outgoing};
use super::input::ClientId;
use super::job::JobIndex;
use super::life::Cause;
use super::pieces::Sieve;
use super::reply::Reply;
use super::request::{JobState, Order};
use crate::bus::Message;
use crate::types::extras::PREPARED;
use crate::types::{JobId, JobSearch, Millis, NodeIndex, NodeSet, UnixMillis};

/// How many slots one piece looks at, and how many jobs it sees to at most.
const SLOTS: usize = 2048;
const JOBS: usize = 200;
/// How long clients and other messages have their turn between two pieces.
const PAUSE: Millis = Millis(1);
/// How long a client waits at most.
const PATIENCE: Millis = Millis(60_000);
/// How many moved dead letters may wait for their copies before the next ones follow.
const MOST_ON_THEIR_WAY: u64 = 1000;
/// More at a time are refused, and asked for again by whoever wants them.
const MOST_TASKS: usize = 100;

/// What this node is doing.
#[derive(Debug)]
struct Task {
    order: Order,
    search: JobSearch<'static>,
    cursor: u64,
    done: u64,
    next_at: UnixMillis,
    /// Who learns how many there were, and the number of the order there.
    asked_by: NodeIndex,
    number: u64,
}

/// A client that waits for all nodes.
#[derive(Debug)]
struct Customer {
    client: ClientId,
    number: u64,
    waits_for: NodeSet,
    done: u64,
    until: UnixMillis,
}

/// All orders that are not carried out yet.
#[derive(Debug, Default)]
pub(super) struct Orders {
    tasks: Vec<Task>,
    customers: Vec<Customer>,
    last_number: u64,
}

impl Orders {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        let tasks = self.tasks.iter().map(|task| task.next_at);
        tasks.chain(self.customers.iter().map(|customer| customer.until)).min()
    }

    pub(super) fn len(&self) -> usize {
        self.customers.len()
    }

    pub(super) fn contains(&self, client: ClientId) -> bool {
        self.customers.iter().any(|customer| customer.client == client)
    }

    pub(super) fn client_gone(&mut self, client: ClientId) {
        self.customers.retain(|customer| customer.client != client);
    }
}

impl Engine {
    /// ENQUEUE IN, CANCEL IN.
    pub(super) fn order(
        &mut self,
        client: ClientId,
        order: Order,
        search: &JobSearch<'_>,
        out: &mut Effects,
    ) {
        self.orders.customers.push(Customer {
            client,
            number: self.orders.last_number + 1,
            waits_for: self.able_to_tell().union(NodeSet::only(NodeIndex::MYSELF)),
            done: 0,
            until: self.now + PATIENCE,
        });
        self.order_all_nodes(order, search, out);
    }

    /// Gives the next order to all nodes that can be reached, this one included.
    pub(super) fn order_all_nodes(&mut self, order: Order, search: &JobSearch<'_>, out: &mut Effects) {
        self.orders.last_number += 1;
        let number = self.orders.last_number;
        let message =
            Message::Order { number, ends: order == Order::End, search: Box::new(search.to_static()) };
        self.send_all(self.able_to_tell(), &message, out);
        self.take_order(NodeIndex::MYSELF, number, order, search, out);
    }

    /// ORDER: another node's client wants it, or this node's.
    pub(super) fn take_order(
        &mut self,
        asked_by: NodeIndex,
        number: u64,
        order: Order,
        search: &JobSearch<'_>,
        out: &mut Effects,
    ) {
        if self.orders.tasks.len() >= MOST_TASKS {
            return self.report_done(asked_by, number, 0, out);
        }
        let search = search.to_static();
        self.orders.tasks.push(Task {
            order,
            search,
            cursor: 0,
            done: 0,
            next_at: self.now,
            asked_by,
            number,
        });
        // What is soon done is done at once.
        self.go_on_with_orders(out);
        self.work_by(self.now + PAUSE);
    }

    /// Does the next piece of each order whose time has come, and answers those who have waited long enough.
    pub(super) fn go_on_with_orders(&mut self, out: &mut Effects) {
        for at in (0..self.orders.tasks.len()).rev() {
            if self.orders.tasks[at].next_at > self.now {
                continue;
            }
            let mut task = self.orders.tasks.swap_remove(at);
            if self.carry_out_some(&mut task, out) {
                task.next_at = self.now + PAUSE;
                self.orders.tasks.push(task);
            } else {
                self.report_done(task.asked_by, task.number, task.done, out);
            }
        }
        let now = self.now;
        for customer in self.orders.customers.extract_if(.., |customer| customer.until <= now) {
            out.reply(customer.client, Reply::Int(customer.done as i64));
        }
    }

    /// False if that was all.
    fn carry_out_some(&mut self, task: &mut Task, out: &mut Effects) -> bool {
        if task.search.dead && self.in_state[JobState::WaitReplication as usize] >= MOST_ON_THEIR_WAY {
            return true;
        }
        let mut found: Vec<JobIndex> = Vec::new();
        let sieve = Sieve::new(self, &task.search);
        if let Ok(id) = JobId::parse(&task.search.text) {
            let index = self.jobs.find(&id);
            found.extend(index.filter(|index| sieve.lets_pass(self, &self.jobs[*index]).is_some()));
            task.cursor = 0;
        } else {
            task.cursor = self.jobs.scan(task.cursor, SLOTS, |index, job| {
                if sieve.lets_pass(self, job).is_some() {
                    found.push(index);
                }
                found.len() < JOBS
            });
        }
        task.done += match task.order {
            Order::End => {
                let ids: Vec<JobId> = found.iter().map(|index| self.jobs[*index].id).collect();
                if ids.is_empty() { 0 } else { self.cancel(&ids, out) as u64 }
            }
            Order::Queue => {
                found.into_iter().map(|index| u64::from(self.queue_now(index, task.search.dead, out))).sum()
            }
        };
        task.cursor != 0
    }

    fn queue_now(&mut self, index: JobIndex, is_letter: bool, out: &mut Effects) -> bool {
        if is_letter {
            let waits = self.jobs[index].state == JobState::Queued;
            if waits {
                self.move_job(index, None, out);
            }
            return waits;
        }
        // Only ENQUEUE with the job's ID says that its transaction is committed.
        self.jobs.extras(&self.jobs[index]).get(PREPARED).is_none() && self.queue(index, Cause::Command, out)
    }

    fn report_done(&mut self, asked_by: NodeIndex, number: u64, done: u64, out: &mut Effects) {
        if asked_by == NodeIndex::MYSELF {
            return self.order_done(asked_by, number, done, out);
        }
        self.send(asked_by, Outgoing::Other(Box::new(Message::OrderDone { number, jobs: done })), out);
    }

    /// ORDERDONE: a node has seen to so many jobs.
    pub(super) fn order_done(&mut self, sender: NodeIndex, number: u64, jobs: u64, out: &mut Effects) {
        let customers = &mut self.orders.customers;
        let Some(at) = customers.iter().position(|customer| customer.number == number) else { return };
        if customers[at].waits_for.contains(sender) {
            customers[at].waits_for.remove(sender);
            customers[at].done += jobs;
        }
        if customers[at].waits_for.is_empty() {
            let customer = customers.remove(at);
            out.reply(customer.client, Reply::Int(customer.done as i64));
        }
    }
}
