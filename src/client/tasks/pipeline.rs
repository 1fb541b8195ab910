//! Sends several commands in one round trip, with the failover that `Client::run` has for one.

use std::time::Duration;

use super::error::duplicate;
use crate::client::{Client, Error, MAX_ATTEMPTS, Reply, Resend, may_exist, needs_another_node};

/// Returns the outcome of each command. One whose reply is lost is never sent again.
pub(super) fn run(
    client: &mut Client,
    commands: &[Vec<Vec<u8>>],
    resend: Resend,
) -> Vec<Result<Reply, Error>> {
    let mut outcomes = send(client, &Vec::from_iter(commands.iter().map(Vec::as_slice)), resend);
    for attempt in 1..=MAX_ATTEMPTS {
        let errors =
            || outcomes.iter().enumerate().filter_map(|(at, outcome)| Some((at, outcome.as_ref().err()?)));
        if errors().any(|(_, error)| needs_another_node(error)) {
            client.current = None;
        }
        let lacks_replicas = |error: &Error| error.code() == Some("NOREPL");
        let has_moved = errors().any(|(_, error)| lacks_replicas(error)) && client.move_to_better_node();
        let may_repeat = |error: &Error| {
            needs_another_node(error) || (has_moved && lacks_replicas(error) && !was_admitted(error))
        };
        let (places, refused): (Vec<_>, Vec<_>) =
            errors().filter(|(_, error)| may_repeat(error)).map(|(at, _)| (at, &commands[at][..])).unzip();
        if refused.is_empty() || attempt == MAX_ATTEMPTS {
            break;
        }
        for (at, outcome) in places.into_iter().zip(send(client, &refused, resend)) {
            outcomes[at] = outcome;
        }
    }
    outcomes
}

fn send(client: &mut Client, commands: &[&[Vec<u8>]], resend: Resend) -> Vec<Result<Reply, Error>> {
    let node = match client.session() {
        Ok(session) => session.address().clone(),
        Err(error) => return commands.iter().map(|_| Err(duplicate(&error))).collect(),
    };
    let mut replies = Vec::new();
    let sent = client.request_all(commands, &mut replies, resend, Duration::ZERO);
    let mut outcomes = Vec::from_iter(replies.into_iter().map(|reply| match reply {
        Reply::Error(text) => Err(crate::client::refusal(node.to_string(), &text)),
        reply => Ok(reply),
    }));
    if let Err(lost) = sent {
        client.current = None;
        let unanswered = &commands[outcomes.len()..];
        outcomes.extend(unanswered.iter().map(|command| Err(client.lost(&node, command, &lost))));
    }
    outcomes
}

/// Whether the node had accepted the job before it found that replicas are missing.
pub(super) fn was_admitted(error: &Error) -> bool {
    matches!(error, Error::Refused { text, .. } if may_exist(text.as_bytes()))
}
