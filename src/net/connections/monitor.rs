//! MONITOR: shows every command to the clients that watch.

use super::Connections;
use crate::admin::trace_line;
use crate::command::internal::CommandSpec;
use crate::types::Args;

impl Connections {
    /// A second MONITOR on the same connection changes nothing, but it is answered.
    pub(in crate::net) fn monitor(&mut self, slot: u32) {
        self.reply_ok(slot);
        let client = self.acting(slot);
        if !client.is_monitor {
            client.is_monitor = true;
            self.monitors.push(slot);
        }
    }

    #[inline]
    pub(in crate::net) fn has_monitors(&self) -> bool {
        !self.monitors.is_empty()
    }

    /// Shows the command to everybody who watches (MONITOR), before it runs.
    pub(in crate::net) fn show_monitors(
        &mut self,
        slot: u32,
        spec: &CommandSpec,
        args: &Args<'_>,
        now_us: u64,
    ) {
        let client = self.acting(slot);
        let peer = match client.about.peer.strip_suffix(":0") {
            Some(path) if client.stream.is_unix() => format!("unix:{path}"),
            _ => client.about.peer.clone(),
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
