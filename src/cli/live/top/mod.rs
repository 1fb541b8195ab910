//! `--top`: a full-screen view of a cluster, with sorting and a filter.
//!
//! A separate thread polls the nodes, so that keys still work while a dead node takes seconds to time out. `snapshot`
//! turns the statistics into rows, and `screen` draws them and handles keys.

mod screen;
mod snapshot;

use std::io::{self, IsTerminal as _};
use std::ops::ControlFlow;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyEventKind};

use super::view::{Asked, View};
use crate::cli::Exit;
use crate::cli::cluster::{Cluster, Fault};
use crate::cli::pace::Pace;
use screen::Screen;
use snapshot::Snapshot;

/// How long to wait for a key before checking for a new snapshot.
const NOTICE: Duration = Duration::from_millis(50);

pub(super) fn run(cluster: Cluster, pace: &Pace) -> Result<Exit, Fault> {
    if !io::stdout().is_terminal() || !io::stdin().is_terminal() {
        return Err(Fault::Usage("--top needs a terminal; --stat prints the same into files".to_string()));
    }
    // Connect before entering full-screen mode, so that an address error is printed on the normal screen.
    let view = View::open(cluster, Asked::Queues)?;
    let (snapshots, seen) = mpsc::channel();
    let interval = pace.interval();
    let looking = std::thread::Builder::new().name("look".to_string());
    looking.spawn(move || poll_loop(view, interval, &snapshots)).map_err(Fault::Output)?;
    let mut terminal = ratatui::try_init().map_err(Fault::Output)?;
    let outcome = show(&mut terminal, &seen, pace);
    ratatui::restore();
    outcome.map_err(Fault::Output)?;
    Ok(Exit::Success)
}

/// Polls the cluster and sends snapshots until the receiver is dropped.
fn poll_loop(mut view: View, interval: Duration, snapshots: &Sender<Snapshot>) {
    loop {
        let begin = Instant::now();
        if snapshots.send(Snapshot::of(&view)).is_err() {
            return;
        }
        std::thread::sleep(interval.saturating_sub(begin.elapsed()));
        view.refresh();
    }
}

fn show(terminal: &mut DefaultTerminal, seen: &Receiver<Snapshot>, pace: &Pace) -> io::Result<()> {
    let mut screen = Screen::default();
    let mut changed = true;
    while !pace.is_stopped() {
        if let Some(snapshot) = seen.try_iter().last() {
            changed |= screen.update(snapshot);
        }
        if std::mem::take(&mut changed) {
            terminal.draw(|frame| screen.draw(frame))?;
        }
        if !event::poll(NOTICE)? {
            continue;
        }
        match event::read()? {
            Event::Key(key) if key.kind != KeyEventKind::Release => match screen.key(key) {
                ControlFlow::Continue(()) => changed = true,
                ControlFlow::Break(()) => return Ok(()),
            },
            Event::Resize(..) => changed = true,
            _ => {}
        }
    }
    Ok(())
}
