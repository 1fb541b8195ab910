//! No other client runs between the commands of a transaction, except while one of them waits as the reference says.

use disque::command::{CommandTable, Flags};
use disque::resp::Value;

use super::transactions::cluster_with_aof;
use crate::support::Connection;
use crate::tools::{text, wait_blocked};

/// The commands that never wait. `@` is a queue, `HERE` a job that was fetched from it at this node, and `THERE` one that was
/// fetched at another.
const ISOLATED: &str = "
    ADDJOB @ x 0 REPLICATE 1; ADDJOB @ x 0 ASYNC; ADDJOB @ x 0 REPLICATE 1 SYNC; ADDJOBS @ 0 ASYNC BODIES x y; GETJOB FROM @;
    GETJOB NOHANG FROM @; ACKJOB HERE THERE; ACKJOB THERE RESULT r; FASTACK HERE THERE; DELJOB HERE THERE; CANCEL HERE THERE;
    NACK HERE; NACK HERE DEAD; WORKING HERE; ENQUEUE HERE; DEQUEUE HERE THERE; SHOW THERE; LOADJOB x; JSCAN 0; QSCAN 0; QLEN @;
    QPEEK @ 1; QSTAT @; PAUSE @ all bcast; PAUSE @ in FOR 1; QCONF SET @ retry 5; QCONF SET @ purged-until 4000000000000;
    QPURGE @; QPURGE @ KEYS; QPURGE @ WHERE n=1; MOVE @ other; QBIND @ other; QUNBIND @ other; QBINDINGS; REPLAY @ STATE;
    CLUSTER NODES; CLUSTER SAVECONFIG; HELLO; SENTINEL MASTERS; ROLE; INFO; DEBUG SLEEP 0; CONFIG SET timeout 0; CLIENT LIST;
    SLOWLOG LEN; TIME; COMMAND COUNT; LATENCY LATEST; BGREWRITEAOF; ACL SETUSER @ off; PING; ECHO x; SELECT 0; READONLY;
    READWRITE; UNWATCH";

/// The commands that wait, after the words with which the reference names them.
const WAITING: [(&str, &str); 6] = [
    ("waits for its replicas", "ADDJOB @ x 0; ADDJOBS @ 0 BODIES x y; ACKJOB HERE THEN ADDJOB @ x 0"),
    (
        "a key or a group",
        "ADDJOB @ x 0 REPLICATE 1 DEDUP k; ADDJOB @ x 0 REPLICATE 1 GROUP g; SHOW KEY @ k; CANCEL KEY @ k",
    ),
    ("another node owns", "NACK THERE; WORKING THERE; ENQUEUE THERE"),
    ("`GLOBAL`", "QLEN @ GLOBAL; QSTAT @ GLOBAL; QSCAN 0 GLOBAL"),
    ("`IN`", "ENQUEUE IN @ STATE delayed; CANCEL IN @ STATE delayed"),
    ("follows a `MOVE`, `NACK` or `ENQUEUE`", "MOVE @ other, QPURGE @; NACK HERE DEAD, QPURGE @"),
];

fn cases(list: &str) -> impl Iterator<Item = &str> {
    list.split(';').map(str::trim)
}

fn fetched_job(client: &mut Connection, queue: &str) -> String {
    let job = text(&client.run(&format!("ADDJOB {queue} x 0 REPLICATE 3")));
    client.run(&format!("GETJOB FROM {queue}"));
    job
}

/// Whether `other` runs during a transaction with these commands. The transaction's first command wakes it, and its last
/// looks for the job that `other` then adds.
fn is_interleaved(client: &mut Connection, other: &mut Connection, queue: &str, commands: &str) -> bool {
    other.send_raw(format!("GETJOB FROM {queue}.wake\r\nADDJOB {queue}.ran x 0 REPLICATE 1\r\n").as_bytes());
    wait_blocked(client, 1);
    client.run("MULTI");
    for line in format!("ADDJOB {queue}.wake x 0 REPLICATE 1, {commands}, QLEN {queue}.ran").split(", ") {
        assert_eq!(client.run(line), Value::status("QUEUED"), "{line}");
    }
    let Value::Array(replies) = client.run("EXEC") else { panic!("{commands}") };
    let has_failed = replies.iter().any(|reply| matches!(reply, Value::Error(_)));
    assert_eq!(has_failed, commands.starts_with("LOADJOB"), "{commands}: {replies:?}");
    (0..2).for_each(|_| _ = other.reply());
    replies.last() != Some(&Value::Int(0))
}

#[test]
fn only_the_commands_that_the_reference_names_let_other_clients_run_inside_exec() {
    let nodes = cluster_with_aof();
    let [mut client, mut other, mut remote] = [0, 0, 1].map(|node| nodes[node].connect());
    let waiting = Vec::from_iter(WAITING.iter().flat_map(|(_, list)| cases(list)));
    let mut interleaved = Vec::new();
    for (number, case) in cases(ISOLATED).chain(waiting.clone()).enumerate() {
        let queue = format!("q{number}");
        let [here, there] =
            [&mut client, &mut remote].map(|client| format!(" {}", fetched_job(client, &queue)));
        let commands = case.replace('@', &queue).replace(" THERE", &there).replace(" HERE", &here);
        interleaved.extend(is_interleaved(&mut client, &mut other, &queue, &commands).then_some(case));
    }
    assert_eq!(interleaved, waiting);
    let reference = include_str!("../../../docs/reference/commands/transactions.md");
    WAITING.iter().for_each(|(words, _)| assert!(reference.contains(words), "{words}"));
}

#[test]
fn every_command_that_a_transaction_can_hold_is_tried() {
    let tried = Vec::from_iter(cases(ISOLATED).filter_map(|case| case.split(' ').next()));
    for spec in CommandTable::new().iter() {
        let is_queued = !spec.flags.has(Flags::NO_MULTI) && !spec.flags.has(Flags::AT_ONCE);
        assert!(!is_queued || tried.contains(&spec.name.to_uppercase().as_str()), "{}", spec.name);
    }
}
