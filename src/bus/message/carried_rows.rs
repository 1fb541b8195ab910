//! The last section of `table.rs`: the messages that travel as rows of a carrier (`extension.rs`).
//!
//! They have their own numbers, up to 255. Releases expect these messages in this form. Add new ones to `long_entries`.

/// Calls `messages!` with the given sections, followed by this one.
macro_rules! with_carried_rows {
    ($($sections:tt)*) => {
        messages! {
            $($sections)*

            [extensions]
            /// A delivery has failed.
            Failures {
                /// The job.
                job: JobId,
                /// The extras that record failures.
                extras: Extras<'a>,
            } = FAILURES(1), EXTENSIONS, Immediate;
            /// A worker has leased the job for longer than its retry time.
            Lease {
                /// The job.
                job: JobId,
                /// For how long.
                left: Millis,
            } = LEASE(2), EXTENSIONS, Immediate;
            /// The job is about to end.
            Ended {
                /// The job.
                job: JobId,
                /// Why.
                reason: EndReason,
            } = ENDED(3), EXTENSIONS, Immediate;
            /// The receiver is to keep this outcome.
            Outcome {
                /// The job.
                job: JobId,
                /// For how long.
                left: Millis,
                /// The outcome.
                extras: Extras<'a>,
            } = OUTCOME(4), EXTENSIONS, Immediate;
            /// The sender has stored the outcome.
            OutcomeStored {
                /// The job.
                job: JobId,
                /// False if the sender already had the outcome.
                is_new: bool,
            } = OUTCOMESTORED(5), EXTENSIONS, AfterLogAndNodeTable;
            /// A worker's command with a token, from a node that does not hold the job.
            Forward {
                /// The job.
                job: JobId,
                /// The request ID.
                request: u64,
                /// The command.
                command: Extras<'a>,
            } = FORWARD(6), EXTENSIONS, Immediate;
            /// The result of a forwarded command.
            Forwarded {
                /// The job.
                job: JobId,
                /// The request ID.
                request: u64,
                /// Empty from a node that did not run it.
                result: Extras<'a>,
            } = FORWARDED(7), EXTENSIONS, AfterLogAndNodeTable;
            /// The coordinator of a queue has no more permits at the moment.
            PermitsExhausted {
                /// The queue.
                queue: Cow<'a, [u8]>,
                /// How many permits were finished according to the refused request, plus one. Nodes before protocol level 2 send 0.
                request: u64,
            } = PERMITSEXHAUSTED(8), EXTENSIONS, Immediate;
            /// The sender has just sent the job to the queue of another node.
            InTransit {
                /// The job.
                job: JobId,
            } = INTRANSIT(9), EXTENSIONS, Immediate;
            /// No worker has used the sender's last permit.
            PermitUnused {
                /// The queue.
                queue: Cow<'a, [u8]>,
            } = PERMITUNUSED(13), OWNERSHIP, Immediate;
            /// A node that has just joined or restarted asks for a reply.
            Probe {
                /// Whether the sender has asked for the policies before.
                follows_policies: bool,
            } = PROBE(20), EXTENSIONS, Immediate;
            /// Answers PROBE.
            ProbeReply {
                /// As in the probe.
                follows_policies: bool,
                /// How many other nodes the sender reaches.
                reached: u32,
            } = PROBEREPLY(21), EXTENSIONS, Immediate;
            /// The sender has released an at-most-once job, and the receiver must queue its replica.
            Release {
                /// The job.
                job: JobId,
                /// The delay, counted from reception.
                delay: Millis,
            } = RELEASE(22), EXTENSIONS, AfterLogAndNodeTable;
            /// Confirms RELEASE.
            Released {
                /// The job.
                job: JobId,
            } = RELEASED(23), EXTENSIONS, AfterLogAndNodeTable;
            /// These jobs were added as a batch, which was refused.
            Withdrawn {
                /// The first.
                job: JobId,
                /// The others.
                others: Vec<JobId>,
            } = WITHDRAWN(24), EXTENSIONS, Immediate;
            /// The sender has sent all jobs that NEEDMATCHES asked for.
            Shipped {
                /// The queue.
                queue: Cow<'a, [u8]>,
                /// Whether it has skipped a job because the filter needs a body that cannot be read.
                is_partial: bool,
            } = SHIPPED(25), EXTENSIONS, Immediate;
            /// The sender has left out jobs that ORDER asked for, or says whether it has the queue. Precedes its ORDERDONE.
            OrderIncomplete {
                /// The ID of the bulk operation.
                request: u64,
                /// Why, as the number of the engine's `Omission`.
                cause: u64,
            } = ORDERINCOMPLETE(26), EXTENSIONS, Immediate;
            /// Carries the progress that a worker reported with WORKING … PROGRESS.
            Progress {
                /// The job.
                job: JobId,
                /// How many attempts came before this one.
                earlier_attempts: u64,
                /// What the worker reports.
                text: Vec<u8>,
            } = PROGRESS(30), EXTENSIONS, Immediate;
            /// The sender cannot read the job's body, or has none. The receiver is to send a replica.
            NeedBody {
                /// The job.
                job: JobId,
                /// The job that a replica has named in place of its body, if the sender has neither.
                lacking: Option<JobId>,
            } = NEEDBODY(34), EXTENSIONS, Immediate;
            /// The sender has placed the job on too few nodes, and keeps no replica. The receiver is to repair it.
            LacksReplicas {
                /// The job.
                job: JobId,
            } = LACKSREPLICAS(35), EXTENSIONS, Immediate;
            /// Asks whether a non-member that the sender's jobs list as a holder has been forgotten.
            AskForgotten {
                /// The node.
                node: NodeId,
            } = ASKFORGOTTEN(36), EXTENSIONS, Immediate;
            /// Answers ASKFORGOTTEN, if an operator has made the sender forget that node.
            Forgotten {
                /// The node.
                node: NodeId,
            } = FORGOTTEN(37), EXTENSIONS, Immediate;
            /// These members have not answered the sender for the takeover timeout. Replaces its earlier list.
            Silent {
                /// The members.
                nodes: Vec<NodeId>,
            } = SILENT(38), SILENCE, Immediate;
            /// The sender has stored the tombstones of policies.
            DeletionsStored {
                /// Up to this time.
                until: HybridClock,
                /// Their digest.
                digest: u64,
            } = DELETIONSSTORED(40), EXTENSIONS, AfterLogAndNodeTable;
            /// Like [`Matching::Poll`], for a client that takes several jobs.
            PollMany {
                /// The queue.
                queue: Cow<'a, [u8]>,
                /// How many jobs the client takes at most.
                jobs: u32,
            } = POLLMANY(50), BATCH_POLLS, Immediate;
            /// Takes the place of ASKREPLICAS if the sender or the receiver runs 0.7.
            AskRepaired = ASKREPAIRED(51), EXTENSIONS, Immediate;
            /// Answers ASKREPAIRED, once none of the sender's jobs lacks a replica that some node could take.
            Repaired {
                /// How many other nodes answer the sender.
                reached: u32,
            } = REPAIRED(52), EXTENSIONS, Immediate;
            /// Asks for REPLICAS.
            AskReplicas {
                /// The request ID if the sender is bootstrapping, or else 0.
                round: u32,
                /// Whether the sender has restarted without its jobs.
                has_lost_jobs: bool,
            } = ASKREPLICAS(70), EXTENSIONS, Immediate;
            /// Answers ASKREPLICAS.
            Replicas {
                /// Whether the sender's jobs have their replicas.
                status: Box<ReplicaStatus>,
            } = REPLICAS(71), EXTENSIONS, Immediate;
            /// Lists the nodes that were removed from the cluster.
            Bans {
                /// Each node, with the time that is left of its ban.
                bans: Vec<(NodeId, Millis)>,
            } = BANS(72), EXTENSIONS, Immediate;
            /// Asks for PURGED.
            AskPurged {
                /// The digests of purges that the sender has applied.
                digests: Vec<u64>,
            } = ASKPURGED(53), EXTENSIONS, Immediate;
            /// Answers ASKPURGED.
            Purged {
                /// Those of the purges that the sender has applied too.
                digests: Vec<u64>,
            } = PURGED(54), EXTENSIONS, Immediate;
            /// The sender's zone, time and protocol level.
            About {
                /// Its `cluster-zone`; empty if it has none.
                zone: Vec<u8>,
                /// The time of its wall clock.
                wall_time: UnixMillis,
                /// Its protocol level.
                level: Level,
            } = ABOUT(55), EXTENSIONS, Immediate;
            /// Asks for HEARD.
            AskHeard {
                /// A member that does not answer the sender.
                node: NodeId,
            } = ASKHEARD(56), EXTENSIONS, Immediate;
            /// Answers ASKHEARD.
            Heard {
                /// The member, which has just answered the sender.
                node: NodeId,
            } = HEARD(57), EXTENSIONS, Immediate;
            /// Asks for JOBSTATES, and subscribes to the jobs that are unfinished at the receiver.
            AskJobs {
                /// The request ID.
                round: u64,
                /// Jobs that other jobs wait for.
                jobs: Vec<JobId>,
            } = ASKJOBS(58), DEPENDENCIES, Immediate;
            /// Answers ASKJOBS, or reports the end of a subscribed job.
            JobStates {
                /// The request ID, or 0.
                round: u64,
                /// The jobs that the sender holds, and that have not ended.
                unfinished: Vec<JobId>,
                /// The jobs that the sender knows to have ended.
                ended: Vec<JobId>,
            } = JOBSTATES(59), DEPENDENCIES, Immediate;
            /// The sender no longer holds a subscribed job, which may not have ended.
            JobLeft {
                /// The job.
                job: JobId,
            } = JOBLEFT(60), DEPENDENCIES, Immediate;
        }
    };
}

pub(super) use with_carried_rows;
