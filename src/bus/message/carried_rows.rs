//! The last section of `table.rs`: the messages that travel as rows of a carrier (`extension.rs`).
//!
//! They have their own numbers, up to 255. Releases expect these messages in this form. Add new ones to `long_entries`.

/// Calls `messages!` with the given sections, followed by this one.
macro_rules! with_carried_rows {
    ($($sections:tt)*) => {
        messages! {
            $($sections)*

            [extensions]
            /// The receiver is to keep this outcome.
            Outcome {
                /// The job.
                job: JobId,
                /// For how long.
                left: Millis,
                /// The outcome.
                extras: Extras<'a>,
            } = OUTCOME(4), Current, Immediate;
            /// The sender has stored the outcome.
            OutcomeStored {
                /// The job.
                job: JobId,
                /// False if the sender already had the outcome.
                is_new: bool,
            } = OUTCOMESTORED(5), Current, AfterLogAndNodeTable;
            /// A worker's command with a token, from a node that does not hold the job.
            Forward {
                /// The job.
                job: JobId,
                /// The request ID.
                request: u64,
                /// The command.
                command: Extras<'a>,
            } = FORWARD(6), Current, Immediate;
            /// The result of a forwarded command.
            Forwarded {
                /// The job.
                job: JobId,
                /// The request ID.
                request: u64,
                /// Empty from a node that did not run it.
                result: Extras<'a>,
            } = FORWARDED(7), Current, AfterLogAndNodeTable;
            /// To or from a node of 0.13.0: the coordinator of a queue has no more permits at the moment.
            PermitsExhausted {
                /// The queue.
                queue: Cow<'a, [u8]>,
                /// How many permits were finished according to the refused request, plus one.
                request: u64,
                /// The limit that is reached.
                limit: Option<HeldBy>,
            } = PERMITSEXHAUSTED(8), Current, Immediate;
            /// From a node of 0.13.0: no worker has used the sender's last permit.
            PermitUnused {
                /// The queue.
                queue: Cow<'a, [u8]>,
            } = PERMITUNUSED(13), Current, Immediate;
            /// A node that has just joined or restarted asks for a reply.
            Probe {
                /// Whether the sender has asked for the policies before.
                follows_policies: bool,
            } = PROBE(20), Current, Immediate;
            /// Answers PROBE.
            ProbeReply {
                /// As in the probe.
                follows_policies: bool,
                /// How many other nodes the sender reaches.
                reached: u32,
            } = PROBEREPLY(21), Current, Immediate;
            /// These jobs were added as a batch, which was refused.
            Withdrawn {
                /// The first.
                job: JobId,
                /// The others.
                others: Vec<JobId>,
            } = WITHDRAWN(24), Current, Immediate;
            /// The sender has sent all jobs that NEEDMATCHES asked for.
            Shipped {
                /// The queue.
                queue: Cow<'a, [u8]>,
                /// Whether it has skipped a job because the filter needs a body that cannot be read.
                is_partial: bool,
            } = SHIPPED(25), Current, Immediate;
            /// The sender has left out jobs that ORDER asked for, or says whether it has the queue. Precedes its ORDERDONE.
            OrderIncomplete {
                /// The ID of the bulk operation.
                request: u64,
                /// Why, as the number of the engine's `Omission`.
                cause: u64,
            } = ORDERINCOMPLETE(26), Current, Immediate;
            /// The sender cannot read the job's body, or has none. The receiver is to send a replica.
            NeedBody {
                /// The job.
                job: JobId,
                /// The job that a replica has named in place of its body, if the sender has neither.
                lacking: Option<JobId>,
            } = NEEDBODY(34), Current, Immediate;
            /// Asks whether a non-member that the sender's jobs list as a holder has been forgotten.
            AskForgotten {
                /// The node.
                node: NodeId,
            } = ASKFORGOTTEN(36), Current, Immediate;
            /// Answers ASKFORGOTTEN, if an operator has made the sender forget that node.
            Forgotten {
                /// The node.
                node: NodeId,
            } = FORGOTTEN(37), Current, Immediate;
            /// These members have not answered the sender for the takeover timeout. Replaces its earlier list.
            Silent {
                /// The members.
                nodes: Vec<NodeId>,
            } = SILENT(38), Current, Immediate;
            /// The sender has stored the tombstones of policies.
            DeletionsStored {
                /// Up to this time.
                until: HybridClock,
                /// Their digest.
                digest: u64,
            } = DELETIONSSTORED(40), Current, AfterLogAndNodeTable;
            /// Asks for REPLICAS.
            AskReplicas {
                /// The request ID if the sender is bootstrapping, or else 0.
                round: u32,
                /// Whether the sender has restarted without its jobs.
                has_lost_jobs: bool,
            } = ASKREPLICAS(70), Current, Immediate;
            /// Answers ASKREPLICAS.
            Replicas {
                /// Whether the sender's jobs have their replicas.
                status: Box<ReplicaStatus>,
            } = REPLICAS(71), Current, Immediate;
            /// Lists the nodes that were removed from the cluster.
            Bans {
                /// Each node, with the time that is left of its ban.
                bans: Vec<(NodeId, Millis)>,
            } = BANS(72), Current, Immediate;
            /// Asks for PURGED.
            AskPurged {
                /// The digests of purges that the sender has applied.
                digests: Vec<u64>,
            } = ASKPURGED(53), Current, Immediate;
            /// Answers ASKPURGED.
            Purged {
                /// Those of the purges that the sender has applied too.
                digests: Vec<u64>,
            } = PURGED(54), Current, Immediate;
            /// The sender's zone, time and protocol level.
            About {
                /// Its `cluster-zone`; empty if it has none.
                zone: Vec<u8>,
                /// The time of its wall clock.
                wall_time: UnixMillis,
                /// Its protocol level.
                level: Level,
            } = ABOUT(55), Current, Immediate;
            /// Asks for HEARD.
            AskHeard {
                /// A member that does not answer the sender.
                node: NodeId,
            } = ASKHEARD(56), Current, Immediate;
            /// Answers ASKHEARD.
            Heard {
                /// The member, which has just answered the sender.
                node: NodeId,
            } = HEARD(57), Current, Immediate;
            /// ASKFATES, to or from a node of 0.13.0.
            AskJobs {
                /// The request ID.
                round: u64,
                /// Jobs that other jobs wait for.
                jobs: Vec<JobId>,
            } = ASKJOBS(58), Current, Immediate;
            /// FATES, to or from a node of 0.13.0.
            JobStates {
                /// The request ID, or 0.
                round: u64,
                /// The jobs that the sender holds, and that have not ended.
                unfinished: Vec<JobId>,
                /// The jobs that the sender knows to have ended.
                ended: Vec<JobId>,
                /// Those of them that have a successor, each with its ID.
                successors: Vec<(JobId, JobId)>,
            } = JOBSTATES(59), Current, Immediate;
            /// To or from a node of 0.13.0: the sender no longer holds a subscribed job, which may not have ended.
            JobLeft {
                /// The job.
                job: JobId,
            } = JOBLEFT(60), Current, Immediate;
        }
    };
}

pub(super) use with_carried_rows;
