//! The strict mode: faults stay inside the documented fault model, features are used together, and a reference model has to
//! explain everything that happens to every job. `docs/guarantees.md` states what it checks, and
//! `rare-cases.md` has the exceptions that the manual leaves out.
//!
//! | file | job |
//! | --- | --- |
//! | `catalog.rs`, `generator.rs`, `broken_links.rs` | draw a scenario from a seed |
//! | `scenario.rs` | a scenario and its text form |
//! | `driver.rs`, `operator.rs`, `cluster.rs` | run it |
//! | `history.rs`, `census.rs`, `disruption.rs`, `wait.rs` | record what happens |
//! | `model/` | check the record |
//! | `shrink.rs`, `report.rs` | explain a violation |
//! | `tier.rs` | classify it |
//! | `planted.rs` | test the model with falsified records |

mod broken_links;
pub mod catalog;
mod census;
pub mod cluster;
pub mod disruption;
mod driver;
pub mod generator;
pub mod history;
pub mod model;
mod operator;
pub mod planted;
pub mod report;
pub mod scenario;
pub mod shrink;
pub mod tier;
mod wait;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::plan::{MS, SECOND};
use super::trace::Talk;
pub use generator::{Selection, generate};
use history::History;
pub use scenario::Scenario;

/// A broken rule, found by the model or while the scenario ran.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The rule that is broken.
    pub kind: &'static str,
    pub at: u64,
    /// The body of the job concerned, which its descendants share.
    pub body: Option<String>,
    pub text: String,
}

/// The result of running and checking one scenario.
pub struct Outcome {
    pub history: History,
    /// In order of time.
    pub violations: Vec<Violation>,
    /// How many jobs ended in each way.
    pub ends: BTreeMap<&'static str, u64>,
}

impl Outcome {
    /// The tier of the most serious violation, if there is any. Tier 1 blocks a release, and tier 2 does not.
    pub fn tier(&self) -> Option<u8> {
        self.violations.iter().map(|violation| tier::Symptom::of(violation.kind).tier()).min()
    }
}

/// Runs a scenario and checks its history. With `trace_from`, prints all messages between nodes from that time on.
pub fn run(scenario: &Scenario, trace_from: Option<u64>) -> Outcome {
    let talk = if trace_from.is_some() { Talk::Print } else { Talk::Silent };
    let mut driver = driver::Driver::new(scenario, talk, trace_from.unwrap_or(0));
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| driver.run())) {
        let text =
            panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        driver.fail("panic", text.unwrap_or_default().to_owned());
    }
    let is_complete = !driver.has_failed();
    let history = driver.into_history();
    let (mut violations, ends) = if is_complete { model::check(&history) } else { Default::default() };
    violations.extend(history.violations.iter().cloned());
    violations.sort_by_key(|violation| violation.at);
    Outcome { history, violations, ends }
}
