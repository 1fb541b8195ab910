//! The longest event loop iteration in CPU time, which unlike wall time does not depend on the machine's load.
//!
//! Reading the thread's CPU clock is a system call, so nothing is measured until `DEBUG LOOP-CPU` first asks.

use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

#[derive(Debug, Default)]
pub(in crate::net) struct LoopCpu {
    /// The thread's CPU time at the end of the previous iteration, once measuring has begun.
    previous: Option<Duration>,
    longest: Duration,
}

impl LoopCpu {
    pub(in crate::net) fn iteration_ended(&mut self) {
        if let Some(previous) = &mut self.previous {
            let now = thread_cpu_time();
            self.longest = self.longest.max(now.saturating_sub(*previous));
            *previous = now;
        }
    }

    /// Returns the longest iteration since the previous call.
    pub(in crate::net) fn take_longest(&mut self) -> Duration {
        self.previous.get_or_insert_with(thread_cpu_time);
        std::mem::take(&mut self.longest)
    }
}

fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn work_for(span: Duration) {
        let until = thread_cpu_time() + span;
        while thread_cpu_time() < until {}
    }

    #[test]
    fn iterations_are_measured_from_the_first_request_on() {
        let (mut cpu, span) = (LoopCpu::default(), Duration::from_millis(2));
        work_for(span);
        cpu.iteration_ended();
        assert_eq!(cpu.take_longest(), Duration::ZERO);
        work_for(span);
        cpu.iteration_ended();
        cpu.iteration_ended();
        assert!(cpu.take_longest() >= span);
        assert_eq!(cpu.take_longest(), Duration::ZERO);
    }
}
