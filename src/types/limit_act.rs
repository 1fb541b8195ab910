//! The subcommands of LIMIT, which clients send and nodes forward.

use super::Millis;

/// What a client does with a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitAct {
    /// TAKE: reserves a call.
    Take {
        /// The cost of the call.
        cost: u32,
        /// The longest wait that the client accepts.
        within: Millis,
    },
    /// CHARGE: corrects the cost that was used.
    Charge {
        /// The further cost, or a refund if it is negative.
        cost: i64,
    },
}
