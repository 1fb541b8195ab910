//! Shrinks a failing scenario by removing everything that the violation does not need.

use super::scenario::{Action, Command, Scenario, Session};

/// The smallest scenario found that still breaks the rule `kind`.
pub fn shrink(mut scenario: Scenario, kind: &str) -> Scenario {
    let fails =
        |scenario: &Scenario| super::run(scenario, None).violations.iter().any(|found| found.kind == kind);
    loop {
        let before = scenario.clone();
        // Remove runs of steps, from half of the scenario down to single steps.
        let mut chunk = scenario.steps.len().div_ceil(2);
        while chunk > 0 {
            let mut end = scenario.steps.len();
            while end > 0 {
                let (mut smaller, start) = (scenario.clone(), end.saturating_sub(chunk));
                smaller.steps.drain(start..end);
                if fails(&smaller) {
                    scenario = smaller;
                }
                end = start;
            }
            chunk /= 2;
        }
        // Then try each simplification. After a success the list is new, so the same index is tried again.
        let mut next = 0;
        while let Some(simpler) = simplifications(&scenario).into_iter().nth(next) {
            if fails(&simpler) { scenario = simpler } else { next += 1 }
        }
        if scenario == before {
            return scenario;
        }
    }
}

/// Returns the variants of the scenario that are simpler in one setting or one session.
fn simplifications(scenario: &Scenario) -> Vec<Scenario> {
    let crashes = scenario
        .steps
        .iter()
        .any(|step| matches!(step.action, Action::Disrupt { kind, .. } if kind.is_crash()));
    let mut all = vec![
        Scenario { nodes: (scenario.nodes - 1).max(3), ..scenario.clone() },
        // Without an AOF a crash loses data, which a scenario with single replicas does not allow for.
        // Spilling needs an AOF too.
        Scenario { aof: scenario.aof.filter(|_| crashes || scenario.spills), ..scenario.clone() },
        Scenario { spills: false, ..scenario.clone() },
        Scenario { zones: 0, ..scenario.clone() },
        Scenario { skew: 0, ..scenario.clone() },
    ];
    for (index, step) in scenario.steps.iter().enumerate() {
        let Action::Client(session) = &step.action else { continue };
        for simpler in simpler_sessions(session) {
            let mut variant = scenario.clone();
            variant.steps[index].action = Action::Client(simpler);
            all.push(variant);
        }
    }
    all.retain(|variant| variant != scenario);
    all
}

fn simpler_sessions(session: &Session) -> Vec<Session> {
    let mut all = vec![
        Session { connections: session.connections.div_ceil(2), ..session.clone() },
        Session { rounds: session.rounds.div_ceil(2), ..session.clone() },
    ];
    all.extend(without_an_option(&session.command).map(|command| Session { command, ..session.clone() }));
    for (index, next) in session.follow_ups.iter().enumerate() {
        let mut shorter = session.clone();
        shorter.follow_ups.remove(index);
        all.push(shorter);
        for command in without_an_option(&next.command) {
            let mut simpler = session.clone();
            simpler.follow_ups[index].command = command;
            all.push(simpler);
        }
    }
    all
}

fn without_an_option(command: &Command) -> impl Iterator<Item = Command> {
    (0..command.0.len()).filter(|index| command.0[*index].optional).map(|index| {
        let mut shorter = command.clone();
        shorter.0.remove(index);
        shorter
    })
}
