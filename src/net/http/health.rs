//! Liveness and readiness checks, which need no authentication.

use super::App;
use super::call::Call;
use super::request::Request;
use super::response::Response;
use crate::admin::Loading;
use crate::engine::{Engine, MemoryLevel};
use crate::net::connections::Connections;
use crate::net::storage::Storage;
use crate::types::Millis;

/// The conditions that can prevent a node from accepting jobs.
#[derive(Clone, Debug, Default)]
pub(in crate::net) struct Readiness {
    pub(super) loading: Option<Loading>,
    pub(super) leaving: bool,
    /// The node only answers its open adds, and then ends.
    stopping: bool,
    /// No other node accepts this one as a member.
    refused: bool,
    /// The node has not yet caught up with the other nodes after starting.
    starting: bool,
    /// What the node waits for, if it has started without its jobs and they are not known to be safe yet.
    bootstrap_obstacle: Option<String>,
    awaits_supported_member: bool,
    /// The node is new, and has not reached any of its seeds.
    lacks_seeds: bool,
    /// No other seed is running.
    are_seeds_down: bool,
    /// ADDJOB answers NOREPL, unless it asks for fewer replicas than the default.
    lacks_nodes: bool,
    /// The remaining time of a CLIENT PAUSE.
    paused: Option<Millis>,
    /// Why the AOF cannot be written.
    pub(super) aof_failure: Option<String>,
    /// The only cause of `aof_failure` is low disk space. The disk reserve still lets workers continue.
    is_disk_low: bool,
    /// ADDJOB answers OOM.
    out_of_memory: bool,
}

pub(super) fn is_health_check(request: &Request) -> bool {
    matches!(request.path(), "/health/live" | "/health/ready")
}

/// Answers a health check. A node is alive while its event loop runs, and ready while it accepts new jobs.
pub(super) async fn respond(request: &Request, app: &App) -> Result<Response, Response> {
    if request.path() == "/health/live" {
        app.event_loop.call(Call::Ping).await?;
        return Ok(Response::text(200, "alive\n"));
    }
    // A load balancer that also serves workers passes `exclude=memory`, because a node that is full or partitioned
    // still delivers its jobs.
    let is_for_producers = match request.parameter("exclude").as_deref() {
        None => true,
        Some(b"memory") => false,
        Some(_) => return Err(Response::text(400, "exclude=… can only be memory\n")),
    };
    let mut readiness = app.event_loop.call(Call::Readiness).await?;
    readiness.out_of_memory &= is_for_producers;
    readiness.lacks_nodes &= is_for_producers;
    // Waiting for the seeds keeps a rollout from stopping the nodes that hold the jobs. If none runs, as after a first start with
    // a wrong image, the rollout must go on to replace them.
    readiness.lacks_seeds &= is_for_producers || !readiness.are_seeds_down;
    if readiness.is_disk_low && !is_for_producers {
        readiness.aof_failure = None;
    }
    let why = why_not_ready(&readiness);
    if why.is_empty() { Ok(Response::text(200, "ready\n")) } else { Err(Response::unavailable(why)) }
}

impl Readiness {
    pub(in crate::net) fn new(
        engine: &Engine,
        storage: &Storage,
        connections: &Connections,
        is_starting: bool,
        is_stopping: bool,
    ) -> Readiness {
        Readiness {
            loading: storage.loading(),
            leaving: engine.is_leaving(),
            stopping: is_stopping,
            refused: engine.cluster_info().refused,
            starting: is_starting,
            bootstrap_obstacle: engine.monitoring().bootstrap_obstacle(),
            awaits_supported_member: engine.monitoring().awaits_supported_member(),
            lacks_seeds: engine.monitoring().lacks_seeds(),
            are_seeds_down: engine.monitoring().are_seeds_down(connections.now()),
            lacks_nodes: engine.monitoring().lacks_nodes(),
            paused: connections.paused_until().map(|until| until.since(connections.now())),
            aof_failure: storage.aof_failure().or(storage.lack_of_space()).map(str::to_owned),
            is_disk_low: storage.aof_failure().is_none() && storage.lack_of_space().is_some(),
            out_of_memory: !storage.is_loading() && engine.memory_level() == MemoryLevel::Critical,
        }
    }

    /// Whether the node may belong to a cluster whose members it does not know, or that does not accept it.
    pub(super) fn may_lack_cluster(&self) -> bool {
        self.lacks_seeds || self.refused
    }
}

/// Returns one line for each reason why the node is not ready. Empty if it is ready.
fn why_not_ready(readiness: &Readiness) -> String {
    let mut why = String::new();
    if let Some(loading) = readiness.loading {
        let (loaded, total) = (loading.loaded_bytes, loading.total_bytes);
        why.push_str(&format!("loading the append-only file: {loaded} of {total} bytes\n"));
    }
    if readiness.leaving {
        why.push_str("leaving the cluster\n");
    }
    if readiness.stopping {
        why.push_str("stopping\n");
    }
    if readiness.refused {
        why.push_str("no other node accepts this one as a member of the cluster; the log says why\n");
    }
    if readiness.starting {
        why.push_str("catching up with the other nodes\n");
    }
    if let Some(obstacle) = &readiness.bootstrap_obstacle {
        why.push_str(&format!("waiting for the replicas that the other nodes' jobs lack: {obstacle}\n"));
    }
    if readiness.awaits_supported_member {
        why.push_str("no other member has shown that it runs 0.13.0 or later\n");
    }
    if readiness.lacks_seeds {
        why.push_str("no other node of cluster-seeds has answered yet\n");
    }
    if let Some(left) = readiness.paused {
        let seconds = left.0.div_ceil(1000);
        why.push_str(&format!("clients are paused for {seconds} more seconds; CLIENT UNPAUSE ends it\n"));
    }
    if let Some(reason) = &readiness.aof_failure {
        why.push_str(&format!("the append-only file cannot be written: {reason}\n"));
    }
    if readiness.out_of_memory {
        why.push_str("out of memory: more than 95% of maxmemory is in use\n");
    }
    // Report this only as the sole reason. The others are more specific, and most of them also cause this one.
    if readiness.lacks_nodes && why.is_empty() {
        why.push_str(
            "too few nodes are reachable to replicate a job (default-replicate-min), or they are full\n",
        );
    }
    why
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::UnixMillis;

    #[test]
    fn every_reason_is_listed() {
        assert_eq!(why_not_ready(&Readiness::default()), "");
        let loading = Loading { started: UnixMillis(0), total_bytes: 10, loaded_bytes: 4 };
        let all = Readiness {
            loading: Some(loading),
            leaving: true,
            stopping: true,
            refused: true,
            starting: true,
            bootstrap_obstacle: Some("no room".to_owned()),
            awaits_supported_member: false,
            lacks_seeds: true,
            are_seeds_down: true,
            lacks_nodes: true,
            paused: Some(Millis(1500)),
            aof_failure: Some("disk full".to_owned()),
            is_disk_low: false,
            out_of_memory: true,
        };
        assert_eq!(
            why_not_ready(&all),
            "loading the append-only file: 4 of 10 bytes\nleaving the cluster\nstopping\n\
             no other node accepts this one as a member of the cluster; the log says why\n\
             catching up with the other nodes\nwaiting for the replicas that the other nodes' jobs lack: no room\n\
             no other node of cluster-seeds has answered yet\n\
             clients are paused for 2 more seconds; CLIENT UNPAUSE ends it\n\
             the append-only file cannot be written: disk full\n\
             out of memory: more than 95% of maxmemory is in use\n"
        );
    }
}
