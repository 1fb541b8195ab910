//! Detects this node's health conditions from the state of the engine and the disk. `admin/conditions.rs` tracks them.

use super::Server;
use crate::acl::User;
use crate::admin::{Condition, ConditionCode};
use crate::command::{CommandError, refusal_text};
use crate::config::Configuration;
use crate::engine::Refusal;
use crate::engine::{Engine, MemoryLevel, PeerTrouble, TroubledPeer};
use crate::net::security::Expiry;
use crate::net::storage::{Stall, Storage};
use crate::types::quoting::shell_word;
use crate::types::{SpillState, UnixMillis, counted, size_text};

/// The cause and the remedy if the deduplication keys of finished jobs fill the memory.
const KEYS_FILL_MEMORY: &str = "Most memory holds the DEDUP keys of finished jobs: release them with QPURGE queue KEYS, \
                                and use a shorter WINDOW or raise maxmemory";

/// How many bytes of a queue's name a refusal quotes.
const MAX_NAME_SHOWN: usize = 200;

/// The conditions that one diagnosis has found.
struct Findings {
    now: UnixMillis,
    list: Vec<Condition>,
}

impl Findings {
    fn add(&mut self, code: ConditionCode, cause: impl Into<String>, remedy: impl Into<String>) {
        self.list.push(Condition { code, cause: cause.into(), remedy: remedy.into(), since: self.now });
    }
}

/// Returns this node's health conditions at `now`. Allocates nothing while the node is healthy.
pub(super) fn diagnose(
    engine: &Engine,
    storage: &Storage,
    config: &Configuration,
    certificate_expiry: Option<Expiry>,
    now: UnixMillis,
) -> Vec<Condition> {
    let mut findings = Findings { now, list: Vec::new() };
    if !storage.is_loading() {
        let node = Node { engine, storage, config };
        node.diagnose_memory(&mut findings);
        node.diagnose_disk(&mut findings);
        node.diagnose_cluster(&mut findings);
        node.diagnose_time(certificate_expiry, &mut findings);
    }
    findings.list
}

/// The queues with the most job data. Finding them takes about 100 µs, so the refusals of one iteration share them.
#[derive(Default)]
pub(super) struct LargeQueues(Option<Vec<Vec<u8>>>);

impl LargeQueues {
    fn of(&mut self, engine: &Engine) -> &[Vec<u8>] {
        self.0.get_or_insert_with(|| engine.monitoring().large_queues())
    }
}

/// Returns the text of a refusal with its cause and remedy, if more is known than the usual text says. It names only
/// queues that `user` may read.
#[cold]
pub(super) fn explain(
    refusal: Refusal,
    engine: &Engine,
    storage: &Storage,
    config: &Configuration,
    user: &User,
    large_queues: &mut LargeQueues,
) -> Option<String> {
    let usual = || String::from_utf8_lossy(&refusal_text(refusal)).into_owned();
    let is_for_memory =
        matches!(refusal, Refusal::OutOfMemory | Refusal::NotEnoughNodes | Refusal::NotReplicated)
            && engine.memory_level() > MemoryLevel::Normal;
    if is_for_memory && engine.monitoring().holds_mostly_keys() {
        return Some(format!("{}. {KEYS_FILL_MEMORY}", usual()));
    }
    let text = match refusal {
        Refusal::OutOfMemory => Some(storage.out_of_memory_text(engine, config)),
        Refusal::NotReplicated => replication_timeout_text(engine),
        Refusal::DiskLow => storage
            .lack_of_space()
            .map(|why| String::from_utf8_lossy(&CommandError::AofBroken(why.to_owned()).text()).into_owned()),
        _ => None,
    };
    let is_for_space =
        is_for_memory || matches!(refusal, Refusal::OutOfMemory | Refusal::Crowded | Refusal::DiskLow);
    if is_for_space {
        return Some(with_large_queues(text.unwrap_or_else(usual), large_queues.of(engine), user));
    }
    text
}

impl Server {
    /// Builds the `MISCONF` error for the client in `slot`. If the disk is low on space, it names the queues to clean up.
    #[cold]
    pub(super) fn explain_aof_refusal(&mut self, slot: u32, why: String) -> CommandError {
        if self.storage.lack_of_space().is_none() {
            return CommandError::AofBroken(why);
        }
        let user = self.connections.client_mut(slot).user().unwrap_or(self.security.users().default_user());
        let queues = self.large_queues.of(&self.engine);
        CommandError::AofBroken(with_large_queues(why, queues, user))
    }
}

/// Appends to a text those of the queues with the most job data that `user` may read, if any.
fn with_large_queues(text: String, queues: &[Vec<u8>], user: &User) -> String {
    let names: Vec<_> = (queues.iter().filter(|queue| user.may_read(queue)))
        .map(|queue| shell_word(&queue[..queue.len().min(MAX_NAME_SHOWN)]))
        .collect();
    if names.is_empty() { text } else { format!("{text}. The largest queues are: {}", names.join(", ")) }
}

/// Returns the `NOREPL` timeout error with an explanation, if some peers are too full to accept replicas.
fn replication_timeout_text(engine: &Engine) -> Option<String> {
    let full = engine.monitoring().full_peers();
    let refusal = refusal_text(Refusal::NotReplicated);
    (!full.is_empty()).then(|| format!(
        "{}. Over 75% of maxmemory is in use, or the disk is full or failing, at node {}; disque --cluster check has the details",
        String::from_utf8_lossy(&refusal),
        full.join(" and ")
    ))
}

/// The state that a diagnosis examines.
struct Node<'a> {
    engine: &'a Engine,
    storage: &'a Storage,
    config: &'a Configuration,
}

impl Node<'_> {
    fn diagnose_memory(&self, findings: &mut Findings) {
        let (code, effect) = match self.engine.memory_level() {
            MemoryLevel::Critical => (ConditionCode::MemoryFull, "takes no jobs, since it uses over 95%"),
            MemoryLevel::High if !self.engine.is_alone() => {
                (ConditionCode::RefusingReplicas, "takes no replicas, since it uses over 75%")
            }
            _ => return,
        };
        let (part, bytes) = self.engine.monitoring().memory_parts().largest();
        let (limit, bytes) = (size_text(self.config.maxmemory.0), size_text(bytes));
        let remedy = match part {
            "outcomes" if self.engine.monitoring().holds_mostly_keys() => KEYS_FILL_MEMORY,
            "fragmentation" => "Restart the node, or raise maxmemory with CONFIG SET",
            "outcomes" | "results" | "retained" => {
                "Raise maxmemory with CONFIG SET, or keep results, finished jobs and keys for less time"
            }
            "jobs" | "job_options" | "reserved" if self.engine.monitoring().holds_mostly_dead_letters() => {
                "Most jobs are dead letters: redrive or purge them, or raise maxmemory with CONFIG SET"
            }
            _ => "Add workers, or raise maxmemory with CONFIG SET",
        };
        findings.add(
            code,
            format!("{effect} of maxmemory ({limit}); the largest part is {part} with {bytes}"),
            remedy,
        );
    }

    /// Reports the most serious problem of the disk, and separately any failure to rewrite the AOF or to
    /// spill bodies to disk.
    fn diagnose_disk(&self, findings: &mut Findings) {
        let storage = self.storage;
        if let Some(stall) = storage.stall() {
            let cause = match stall {
                Stall::Writes => "takes no jobs, since its disk does not answer",
                Stall::Syncs => "cannot sync its AOF, since its disk does not answer",
            };
            findings.add(
                ConditionCode::DiskStalled,
                cause,
                "Repair the disk, or drain the node and replace it",
            );
        } else if let Some(reason) = storage.aof_failure() {
            let cause = format!("takes no jobs, since it cannot write its AOF: {reason}");
            findings.add(
                ConditionCode::DiskFailing,
                cause,
                "Repair the disk, or drain the node and replace it",
            );
        } else if storage.lack_of_space().is_some() {
            let (cause, remedy) = match storage.do_results_fill_disk() {
                true => (
                    "takes no jobs, since its disk is nearly full of the results of finished jobs",
                    "Free some space, or use a shorter KEEP; QPURGE deletes a queue's results and jobs",
                ),
                false => ("takes no jobs, since its disk is nearly full", "Free some space, or add workers"),
            };
            findings.add(ConditionCode::DiskFull, cause, remedy);
        } else if let Some(reason) = storage.nodes_file_failure() {
            let cause = format!("cannot save its node table: {reason}");
            findings.add(
                ConditionCode::DiskFailing,
                cause,
                "Repair the disk, or drain the node and replace it",
            );
        }
        if storage.has_rewrite_failed() {
            let remedy = "Remove the cause that its log names, and retry with BGREWRITEAOF";
            findings.add(
                ConditionCode::RewriteFailing,
                "cannot rewrite its AOF, which keeps growing",
                remedy,
            );
        }
        if storage.is_aof_damaged() {
            findings.add(
                ConditionCode::AofDamaged,
                "has damage in its AOF or a segment, so jobs may be missing and backups fail",
                "Put back a segment that its log names. Otherwise save its files, check the disk and run BGREWRITEAOF",
            );
        }
        let (reason, remedy) = match storage.spill_state(self.engine, self.config) {
            SpillState::Off | SpillState::Ok => return,
            SpillState::Full => {
                ("they have reached spill-max-bytes", "Add workers, or raise spill-max-bytes")
            }
            SpillState::DiskFull => ("the disk is too full", "Free some space, or add workers"),
            SpillState::Error => ("writes fail", "Remove the cause that its log names"),
        };
        findings.add(
            ConditionCode::SpillFailing,
            format!("cannot move more bodies to disk: {reason}"),
            remedy,
        );
    }

    fn diagnose_time(&self, certificate_expiry: Option<Expiry>, findings: &mut Findings) {
        let monitoring = self.engine.monitoring();
        if let Some((id, ahead)) =
            monitoring.skewed_peers().into_iter().max_by_key(|(_, ahead)| ahead.unsigned_abs())
        {
            let (seconds, side) =
                (ahead.unsigned_abs() / 1000, if ahead > 0 { "behind" } else { "ahead of" });
            findings.add(
                ConditionCode::ClockSkew,
                format!("has a clock that is {seconds} s {side} that of node {id}"),
                "Synchronize the clocks with NTP. Until then, schedules and AT are off by that time",
            );
        }
        if let Some(expired) = certificate_expiry.filter(|expiry| expiry.at < monitoring.wall_now()) {
            findings.add(
                ConditionCode::CertificateExpired,
                "has a TLS certificate that has expired, so new connections to it fail",
                format!("Renew {}; the node reloads it by itself", expired.file.name()),
            );
        }
    }

    fn diagnose_cluster(&self, findings: &mut Findings) {
        let monitoring = self.engine.monitoring();
        if monitoring.is_removed() {
            return findings.add(
                ConditionCode::Removed,
                "was removed from its cluster, and neither takes jobs nor delivers replicated ones",
                "Stop it. To use it again, empty its directory and add it with disque --cluster add",
            );
        }
        let own_address = || monitoring.own_address().map_or("THIS-NODE".to_owned(), |own| own.to_string());
        if monitoring.is_not_joined() {
            let member =
                monitoring.expected_by().map_or("OTHER-NODE".to_owned(), |member| member.to_string());
            findings.add(
                ConditionCode::NotJoined,
                format!("is alone with a new ID where the cluster of {member} expects a member"),
                format!(
                    "To join it: disque --cluster add {} {member}. To stay alone: CLUSTER READY",
                    own_address()
                ),
            );
        }
        let peers = monitoring.troubled_peers();
        let with = |trouble| peers.iter().filter(move |peer| peer.trouble == trouble);
        if with(PeerTrouble::Lagging).next().is_some() {
            findings.add(
                ConditionCode::PeerLagging,
                format!(
                    "gets no answers in time from node {}, and does not wait for it",
                    names(with(PeerTrouble::Lagging))
                ),
                "Look for high load or a slow disk or network at that node",
            );
        }
        if with(PeerTrouble::Unstable).next().is_some() {
            findings.add(
                ConditionCode::PeerUnstable,
                format!("has seen node {} crash soon after a restart", names(with(PeerTrouble::Unstable))),
                "Look for the cause in the log of that node, and in the kernel's log for a kill for lack of memory",
            );
        }
        if let Some(first) = with(PeerTrouble::Failed).next() {
            let risk =
                if monitoring.may_miss_jobs() { "Jobs may exist only on nodes that are down. " } else { "" };
            findings.add(
                ConditionCode::PeerFailed,
                format!("cannot reach node {}", names(with(PeerTrouble::Failed))),
                format!(
                    "{risk}Start that node, or if it is gone for good: disque --cluster remove {}",
                    first.id
                ),
            );
        }
        if let Some(first) = with(PeerTrouble::Replaced).next() {
            let ids = Vec::from_iter(with(PeerTrouble::Replaced).map(|peer| peer.id.to_string()));
            let offer =
                offer_to_add(with(PeerTrouble::Replaced).filter_map(|peer| peer.replacement), &own_address());
            findings.add(
                ConditionCode::PeerReplaced,
                format!("still counts the replaced node {} as a member", ids.join(" and ")),
                format!("{offer}If that node is gone for good: disque --cluster remove {}", first.id),
            );
        }
        diagnose_releases(&peers, findings);
        self.diagnose_seeds(findings);
        self.diagnose_replicas(findings);
    }

    fn diagnose_seeds(&self, findings: &mut Findings) {
        if let Some(seed) = self.engine.monitoring().seed_with_duplicate_id() {
            findings.add(
                ConditionCode::DuplicateId,
                format!("cannot join its seed {seed} because both have the same ID (as in copies of a machine image)"),
                "Keep one of these nodes. Stop the others and delete their nodes.conf before you start them again",
            );
        }
    }

    fn diagnose_replicas(&self, findings: &mut Findings) {
        let monitoring = self.engine.monitoring();
        if let Some(obstacle) = monitoring.lasting_bootstrap_obstacle() {
            findings.add(
                ConditionCode::NotReady,
                format!("still waits for its replicas: {obstacle}"),
                "Take no node away. To go on at the risk of losing jobs, send this node CLUSTER READY",
            );
        }
        let jobs = monitoring.replica_shortage().jobs;
        if jobs > 0 {
            findings.add(
                ConditionCode::UnderReplicated,
                format!("has {} with too few replicas", counted(jobs, "job", "jobs")),
                "Repair needs enough nodes that are up and have room. Take no node away until disque --cluster wait returns",
            );
        }
    }
}

fn diagnose_releases(peers: &[TroubledPeer], findings: &mut Findings) {
    let too_old = names(peers.iter().filter(|peer| peer.trouble == PeerTrouble::TooOld));
    if !too_old.is_empty() {
        findings.add(
            ConditionCode::PeerTooOld,
            format!("refuses node {too_old}, since it runs a release before 0.13.0"),
            "Upgrade the cluster to 0.13.0 first, or, if all nodes have an AOF, stop them all and start them with this release",
        );
    }
}

fn names<'a>(peers: impl Iterator<Item = &'a TroubledPeer>) -> String {
    Vec::from_iter(peers.map(|peer| peer.name.as_str())).join(" and ")
}

/// Returns a sentence with the commands that add the nodes at `addresses`, if there are any. `--cluster wait` reads the
/// addresses from it.
fn offer_to_add(addresses: impl Iterator<Item = std::net::SocketAddr>, own_address: &str) -> String {
    let commands = Vec::from_iter(addresses.map(|new| format!("disque --cluster add {new} {own_address}")));
    if commands.is_empty() {
        return String::new();
    }
    format!("To use the node that now runs at its address: {}. ", commands.join(" && "))
}
