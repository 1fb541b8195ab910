//! Adds a job: creates it, sends its replicas, and answers its producer when enough are confirmed.
//!
//! # Reading order
//!
//! 1. `create.rs` creates the job.
//! 2. `replica_wait.rs` waits for its replicas, and has the table of when an add is confirmed. `pending.rs` lists the
//!    waiting jobs, and `patience.rs` decides when to ask again.
//! 3. `placement.rs` chooses the nodes, `images.rs` encodes the job, and `replica_sender.rs` sends it.
//!    `removed_bindings.rs` sends what must arrive before it.
//! 4. `replica_receiver.rs` stores a replica, unless `late_replicas.rs` refuses it as too old.
//! 5. `holders.rs` handles the confirmations, and `pipelines.rs` keeps the jobs of one connection in order.

pub(crate) mod create;
pub(super) mod holders;
pub(crate) mod images;
pub(crate) mod late_replicas;
pub(super) mod patience;
pub(crate) mod pending;
pub(super) mod pipelines;
pub(crate) mod placement;
pub(super) mod removed_bindings;
pub(crate) mod replica_receiver;
pub(crate) mod replica_sender;
pub(crate) mod replica_wait;
