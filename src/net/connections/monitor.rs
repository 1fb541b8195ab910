//! MONITOR: streams every command that the server receives to the monitoring clients.

use super::Connections;
use crate::admin::trace_line;
use crate::command::CommandSpec;
use crate::types::Args;

impl Connections {
    /// Runs MONITOR. Repeating it on the same connection only replies OK again.
    pub(in crate::net) fn monitor(&mut self, slot: u32) {
        self.reply_ok(slot);
        let client = self.client_mut(slot);
        if !client.is_monitor {
            client.is_monitor = true;
            self.monitors.push(slot);
        }
    }

    pub(in crate::net) fn end_monitoring(&mut self, slot: u32) {
        if std::mem::take(&mut self.client_mut(slot).is_monitor) {
            self.monitors.retain(|monitor| *monitor != slot);
        }
    }

    #[inline]
    pub(in crate::net) fn has_monitors(&self) -> bool {
        !self.monitors.is_empty()
    }

    /// Sends a command to all monitoring clients. Call this before the command runs.
    pub(in crate::net) fn show_monitors(
        &mut self,
        slot: u32,
        spec: &CommandSpec,
        args: &Args<'_>,
        now_us: u64,
    ) {
        let client = self.client_mut(slot);
        // The address of a Unix socket client is its path followed by `:0`.
        let peer = match client.details.peer.strip_suffix(":0") {
            Some(path) if client.stream.is_unix() => format!("unix:{path}"),
            _ => client.details.peer.clone(),
        };
        let mut line = Vec::new();
        trace_line(now_us, &peer, spec.name, args.iter(), &mut line);
        for monitor in self.monitors.clone() {
            if let Some(client) = self.get_mut(monitor) {
                client.output.bytes_mut().extend_from_slice(&line);
                self.mark_dirty(monitor);
            }
        }
    }
}
