//! Lets a producer's calls fail at once while no node answers, so that requests do not pile up behind their deadlines.
//!
//! An *outage* begins when a call finds no node or reaches its deadline. Calls then only start a *probe*, a thread
//! that tries to connect, and fail unless it succeeds at once.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::watch;

use super::{lock, threads};
use crate::client::{Client, Config, Error};

/// No call fails by its deadline before the cluster has been silent for this long.
pub(super) const SILENCE_MIN: Duration = Duration::from_secs(1);
/// The same for a call that has waited while others were answered, as in a burst. It may have used up its deadline in
/// the queue, and still needs the time to leave a frozen node.
const FAILOVER_TIME: Duration = Duration::from_secs(4);
/// Calls wait for a probe during this time from its start. A server that has restarted answers within it.
const PROBE_WAIT: Duration = Duration::from_millis(100);
/// After this time without a call, the next one gets its whole deadline again.
const OUTAGE_MEMORY: Duration = Duration::from_secs(10);

/// What a producer knows about the health of the cluster.
#[derive(Default)]
pub(super) struct Health(Mutex<State>);

#[derive(Default)]
struct State {
    last_reply: Option<Instant>,
    outage: Option<Outage>,
}

struct Outage {
    /// The addresses, and why each has failed.
    tried: Vec<(String, String)>,
    last_call: Instant,
    /// The start of the latest probe, and a channel that closes when it has ended.
    probe: Option<(Instant, watch::Receiver<()>)>,
}

impl Health {
    pub(super) fn record_reply(&self) {
        let mut state = lock(&self.0);
        state.last_reply = Some(Instant::now());
        if state.outage.take().is_some() {
            drop(state);
            tracing::info!("a node answers again");
        }
    }

    pub(super) fn record_outage(&self, tried: &[(String, String)]) {
        let outage = Outage { tried: tried.to_vec(), last_call: Instant::now(), probe: None };
        let mut state = lock(&self.0);
        if state.outage.is_none() {
            state.outage = Some(outage);
            drop(state);
            tracing::warn!("calls fail at once, since {}", Error::Unreachable { tried: tried.to_vec() });
        }
    }

    /// Returns how much longer a call that began at `start` may wait after its deadline.
    pub(super) fn extension(&self, start: Instant) -> Duration {
        match lock(&self.0).last_reply.filter(|reply| *reply > start) {
            Some(reply) => FAILOVER_TIME.saturating_sub(reply.elapsed()),
            None => SILENCE_MIN.saturating_sub(start.elapsed()),
        }
    }

    /// Fails during an outage, unless a node answers at once.
    pub(super) async fn admit(self: &Arc<Health>, config: &Config) -> Result<(), Error> {
        let Some((started, mut probe)) = self.probe_if_in_outage(config)? else { return Ok(()) };
        drop(tokio::time::timeout(PROBE_WAIT.saturating_sub(started.elapsed()), probe.changed()).await);
        let tried = lock(&self.0).outage.as_ref().map(|outage| outage.tried.clone());
        tried.map_or(Ok(()), |tried| Err(Error::Unreachable { tried }))
    }

    /// Returns the running probe, and starts one if there is none.
    fn probe_if_in_outage(
        self: &Arc<Health>,
        config: &Config,
    ) -> Result<Option<(Instant, watch::Receiver<()>)>, Error> {
        let mut state = lock(&self.0);
        state.outage.take_if(|outage| outage.last_call.elapsed() > OUTAGE_MEMORY);
        let Some(outage) = &mut state.outage else { return Ok(None) };
        outage.last_call = Instant::now();
        if outage.probe.as_ref().is_none_or(|(_, channel)| channel.has_changed().is_err()) {
            let (running, channel) = watch::channel(());
            let (health, config) = (Arc::clone(self), config.clone().rounds(1));
            threads::spawn("disque-probe", move || {
                if !matches!(Client::connect(config), Err(Error::Unreachable { .. })) {
                    health.record_reply();
                }
                drop(running);
            })?;
            outage.probe = Some((Instant::now(), channel));
        }
        Ok(outage.probe.clone())
    }
}
