//! Everything that the generator can send. A new command, option or policy field is one row here.
//!
//! Each row starts with the feature that enables it; `""` is always enabled. In templates, `{a|b}` is a choice, and
//! `[name]` is a random subset of the options with that name. `<queue>` and `<other>` are two different queues, and
//! `<name>` is the first one or a wildcard that matches it.
//!
//! A *feature* is a name that `generator.rs` switches on or off for a whole run. An alternative that is repeated in
//! a choice is more likely. The driver fills in the words that begin with `$` when it sends the command, and turns
//! `_` into a space (see `scenario.rs`).

/// When a command is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Before the load, and now and then during it.
    Configure,
    Produce,
    Consume,
    Operate,
    Inspect,
    /// By the producer, for the job that it has added.
    AfterAdd,
    /// By a worker, while it has the job.
    Working,
    /// By a worker, at the end.
    Finish,
}

use Role::{AfterAdd, Configure, Consume, Finish, Inspect, Operate, Produce, Working};

/// The commands: each row has the feature, the role and the template.
pub const COMMANDS: &[(&str, Role, &str)] = &[
    ("", Produce, "ADDJOB <queue> $body {100|2000|2000|10000} [add]"),
    ("ADDJOBS", Produce, "ADDJOBS <queue> {100|2000} [add] BODIES $body $body {|$body $body}"),
    ("KEYED", Produce, "ADDJOBS <queue> 2000 [add] KEYED $body $body"),
    ("ONCE", Produce, "ADDJOB <queue> $body 2000 RETRY 2s ONCE {t1|t2|t3|t4}"),
    ("RERUN", Produce, "ADDJOB <queue> $body 2000 RETRY {1s|3s} DEDUP {r1|r2} RERUN {||REPLACE}"),
    ("DECLARE", Configure, "DECLARE <queue> [declare]"),
    ("DECLARE", Operate, "DECLARE <queue> {MAXDELIVERIES 2|BACKOFF 1s..4s RETRY 2s}"),
    ("CRON-DECLARE", Configure, "CRON DECLARE <queue> {d1|d2} 4 EVERY {2s|3s} BODY $body"),
    ("COST", Produce, "ADDJOBS <queue> 2000 [add] COSTS 2 1 50 BODIES $body $body"),
    (
        "CHUNK",
        Consume,
        "GETJOB TIMEOUT 3000 COUNT 2 [get] QUEUE <queue> CHUNK 2 {|MAXCOST 10} {|QUEUE <other>}",
    ),
    ("limit", Configure, "QCONF SET shared cost-rate 1000000/s"),
    ("limit", Inspect, "LIMIT {TAKE shared|TAKE shared COST 5 WITHIN 1s|CHARGE shared -5}"),
    ("LIST", Consume, "GETJOB TIMEOUT 3000 [get] QUEUE <queue> {|QUEUE <other>}"),
    ("", Consume, "GETJOB {TIMEOUT 500|TIMEOUT 3000|TIMEOUT 3000} [get] FROM <queue> {||<other>}"),
    ("LONG-WAIT", Consume, "GETJOB TIMEOUT 25000 [get] FROM <queue> {||<other>}"),
    ("NOHANG", Consume, "GETJOB NOHANG [get] FROM <queue> {|<other>|<queue>.dead}"),
    ("PATTERN", Consume, "GETJOB TIMEOUT 2000 [get] FROM PATTERN {m.*|m.*|m.a.d*}"),
    ("PREPARED", Consume, "GETJOB TIMEOUT 2000 [get] FROM <queue>.check <queue>"),
    ("", Finish, "ACKJOB $job [ack]"),
    ("THEN", Finish, "ACKJOB $job [ack] THEN ADDJOB {<queue>|<other>} $body 2000 [add]"),
    ("FASTACK", Finish, "FASTACK $job"),
    ("NACK", Finish, "NACK $job [nack]"),
    ("DEAD", Finish, "NACK $job DEAD [nack]"),
    ("WORKING", Working, "WORKING $job [working]"),
    ("SHOW", Working, "SHOW $job WORKER"),
    ("HISTORY", Working, "SHOW $job HISTORY"),
    ("SHOW", AfterAdd, "SHOW $job {|GLOBAL|GLOBAL FOLLOW|GLOBAL BRIEF}"),
    ("CANCEL", AfterAdd, "CANCEL $job"),
    ("CANCEL-BATCH", Working, "CANCEL BATCH $job"),
    ("CANCEL-BATCH", AfterAdd, "CANCEL BATCH $job"),
    ("AFTER", AfterAdd, "{MEMBERS $job 0|MEMBERS $job 1 COUNT 1 STATE failed|SHOW $job GLOBAL BRIEF}"),
    ("DELJOB", AfterAdd, "DELJOB $job"),
    ("ENQUEUE", AfterAdd, "ENQUEUE $job"),
    ("DEQUEUE", AfterAdd, "DEQUEUE $job"),
    ("WAITJOB", AfterAdd, "WAITJOB TIMEOUT {200|5000} {|ANY|WITHSUCCESSOR} $job"),
    ("QBIND", Configure, "QBIND {<queue>|<name>|<queue>.dead} {sub|sub2|<other>} [filter]"),
    ("QBIND", Configure, "QBIND <name> sub [filter]"),
    ("CRON", Configure, "CRON SET {c1|c2} EVERY {2s|3s} QUEUE <queue> BODY $body [cron] [add]"),
    ("CRON", Operate, "CRON SET c3 *_*_*_*_* TZ Europe/Berlin QUEUE <queue> BODY $body [cron]"),
    ("CRON", Operate, "CRON {RUN c1|RUN c3|PAUSE c1|RESUME c1|DEL c2|GET c1|LIST}"),
    ("QUNBIND", Operate, "QUNBIND <name> {sub|sub2}"),
    ("QCONF-DEL", Operate, "QCONF DEL <name> {|max-length|max-deliveries|pause|retry}"),
    ("PAUSE", Operate, "PAUSE {<queue>|<other>|<queue>.dead} {in|in|out|all} {bcast|bcast|}"),
    ("PAUSE-FOR", Operate, "PAUSE {<name>|<other>} {in|out|out|all} {bcast|} FOR {500ms|3s|8s}"),
    ("BODY", Produce, "ADDJOB <queue> $json 2000 [add]"),
    ("BODY", Produce, "ADDJOBS <queue> 2000 [add] BODIES $json $body $json"),
    ("BODY", Configure, "QBIND <queue> {sub|sub2} WHERE {BODY(0)_EXISTS|BODY(0)_>_j010_OR_r_=_eu}"),
    ("BODY", Operate, "MOVE <queue> <other> [move] WHERE {BODY(0)_EXISTS|BODY(0)_>_j010_OR_r_=_eu}"),
    ("QPURGE", Operate, "QPURGE {<name>|<queue>.dead|sub} [filter]"),
    ("QPURGE", Operate, "QPURGE <name> KEYS"),
    ("MOVE", Operate, "MOVE {<queue>|<queue>|<queue>.dead} <other> [move] [filter]"),
    ("MOVE", Operate, "MOVE <queue> {STATE|STOP}"),
    ("REDRIVE", Operate, "MOVE {<queue>.dead|<queue>.dead|failed} [move] [filter]"),
    ("CANCEL-KEY", Operate, "CANCEL KEY <queue> {k1|k2}"),
    ("CANCEL-IN", Operate, "CANCEL IN {<queue>|*} STATE {waiting|delayed|retrying|working|dead} [find]"),
    ("ENQUEUE-IN", Operate, "ENQUEUE IN {<queue>|*} STATE {delayed|retrying|retrying|working|dead} [find]"),
    ("REPLAY", Operate, "REPLAY <queue> [replay] [range] [filter]"),
    ("REPLAY-STOP", Operate, "REPLAY <queue> {STATE|STOP}"),
    ("QREAD", Inspect, "QREAD <queue> {|COUNT 5} [range] [filter]"),
    ("SHOW", Inspect, "SHOW KEY <queue> {k1|k2}"),
    (
        "JSCAN",
        Inspect,
        "JSCAN {0 COUNT 10|BUSYLOOP} {|QUEUE <queue>} {|STATE queued|STATE done} {|REPLY all} [filter]",
    ),
    ("QSCAN", Inspect, "QSCAN {GLOBAL COUNT 10|BUSYLOOP MINLEN 1 MAXLEN 9|0 IMPORTRATE 1}"),
    ("QSTAT", Inspect, "{QSTAT|QLEN} <queue> {|GLOBAL}"),
    (
        "QSTAT",
        Inspect,
        "{QPEEK <queue> 3|QPEEK <queue> -3|QBINDINGS|QCONF LIST|QCONF GET <queue>|PAUSE <queue> state}",
    ),
    ("LOADJOB", Inspect, "LOADJOB x"),
];

/// The timeout of a worker that waits longer than any failover takes.
pub const LONG_WAIT: &str = "25000";

/// The options: each row has the feature, the `[name]` under which templates include it, and the arguments. A
/// command gets no two options that share a keyword.
pub const OPTIONS: &[(&str, &str, &str)] = &[
    ("REPLICATE", "add", "REPLICATE {2|3}"),
    ("REPLICATE-1", "add", "REPLICATE 1"),
    ("RETRY-0", "add", "RETRY 0 {REPLICATE 1|REPLICATE 1|REPLICATE 1|}"),
    ("", "add", "RETRY {1s|2s|3s|10s}"),
    ("TTL", "add", "TTL {4s|8s|20s|1h}"),
    ("DELAY", "add", "DELAY {300ms|1s|3s}"),
    ("AT", "add", "AT $now+{500|3000}"),
    ("FAR", "add", "{DELAY 2d|AT $now+172800000}"),
    ("MAXLEN", "add", "MAXLEN {2|10}"),
    ("ASYNC", "add", "ASYNC"),
    ("SYNC", "add", "SYNC"),
    ("KEEP", "add", "KEEP {2s|1h|1h}"),
    ("COST", "add", "COST {0|1|50}"),
    ("PRIORITY", "add", "PRIORITY {-5|1|9}"),
    ("BARRIER", "add", "GROUP {g1|g1|g2} BARRIER"),
    ("GROUP", "add", "GROUP {g1|g1|g2}"),
    ("DEDUP", "add", "DEDUP {k1|k1|k2} {|WITHSTATE}"),
    ("WINDOW", "add", "DEDUP {k1|k1|k2} WINDOW {3s|10m}"),
    ("REPLACE", "add", "DEDUP {k1|k1|k2} REPLACE {|||MAXWAIT 3d}"),
    ("PREPARED", "add", "PREPARED {1s|3s|30s}"),
    ("AFTER", "add", "AFTER {1 $added|1 $added|2 $added $added|3 $added $added $added} {|IFSUCCEEDED}"),
    ("WHERE", "add", "ATTR r {eu|us}"),
    ("MAXDELIVERIES", "add", "MAXDELIVERIES {1|2|3}"),
    ("BACKOFF", "add", "{BACKOFF 200ms..1s|BACKOFF 1s..4s|BACKOFF 3s..20s|DEFAULT BACKOFF 1s..4s}"),
    ("TASKFORMAT", "add", "TASKFORMAT 1"),
    ("DECLARE", "declare", "MAXDELIVERIES {0|1|2|3}"),
    ("DECLARE", "declare", "{BACKOFF 200ms..1s|BACKOFF 1s..4s|DEFAULT BACKOFF 1s..4s}"),
    ("DECLARE", "declare", "RETRY {1s|2s|5s}"),
    ("DECLARE", "declare", "KEEP {2s|1h}"),
    ("DECLARE", "declare", "COST 50"),
    ("DECLARE", "declare", "FAIR"),
    ("DECLARE", "declare", "FAILUREHOOK"),
    ("COUNT", "get", "COUNT {2|10}"),
    ("WITHATTRS", "get", "{WITHATTRS|WITHCOUNTERS|WITHTOKEN|WITHATTEMPT|WITHTASKFORMAT}"),
    ("LEASE", "get", "LEASE {500ms|5s|20s}"),
    ("TOKEN", "ack", "TOKEN $token"),
    ("KEEP", "ack", "RESULT $body"),
    ("TOKEN", "nack", "TOKEN $token WITHSTATE"),
    ("NACK-DELAY", "nack", "DELAY {1s|8s}"),
    ("NOCOUNT", "nack", "NOCOUNT"),
    ("FIND", "nack", "REASON smtp"),
    ("TOKEN", "working", "TOKEN $token"),
    ("FOR", "working", "FOR {2s|10s}"),
    ("PROGRESS", "working", "PROGRESS half"),
    (
        "WHERE",
        "filter",
        "WHERE {r_=_eu|r_=_us|r_!=_eu|r_EXISTS|r_=_eu_OR_r_=_us|r_EXISTS_AND_(_r_=_eu_OR_r_!=_us_)}",
    ),
    ("FIND", "find", "FIND {smtp|smtp|r=eu}"),
    ("COUNT", "move", "COUNT {1|5}"),
    ("RATE", "move", "RATE {2|199}"),
    ("", "cron", "MISSED {skip|one|all}"),
    ("", "replay", "INTO {<other>|replayed}"),
    ("", "replay", "NAME {r1|r2}"),
    ("RANGE", "range", "FROM $now-{3000|60000}"),
    ("RANGE", "range", "TO $now-{0|3000}"),
];

/// Options that are generated only once the command table has their keyword.
pub const PLANNED: &[&str] = &["MAXDELIVERIES", "BACKOFF", "PROGRESS"];

/// Keywords that exclude each other.
pub const CONFLICTS: &[(&str, &str)] = &[
    ("DELAY", "AT"),
    ("ASYNC", "SYNC"),
    ("CRON", "AT"),
    ("CRON", "MAXWAIT"),
    ("ADDJOBS", "MAXWAIT"),
    ("THEN", "MAXWAIT"),
    ("PREPARED", "MAXWAIT"),
    ("DEAD", "NOCOUNT"),
    ("AFTER", "CRON"),
    ("KEYED", "PREPARED"),
];

/// Arguments of `QCONF SET <name>`. The first word is the feature.
pub const POLICIES: &[&str] = &[
    "pause {in|out|all|none}",
    "retry {1s|4s|4s|0}",
    "ttl {6s|20s|7d}",
    "replicate {1|2|3|3}",
    "backoff {200ms..1s|1s..4s|3s..20s}",
    "max-deliveries {1|2|2|5} {|backoff 3s..20s}",
    "dead-queue failed",
    "dead-ttl {10s|1h}",
    "dead-expired yes",
    "working-limit {2s|1m}",
    "keep {2s|1h}",
    "keep-body yes keep 1h",
    "order lifo",
    "aging 1s",
    "rate {2/s|20/s|6/m}",
    "in-flight {1|3|100}",
    // The model knows only `rate`, so these are never reached. `shared_limits.rs` checks their bounds.
    "cost-rate 1000000/s burst 100ms rate {2/s|20/s}",
    "limit shared rate {2/s|20/s} weight 2",
    "group-in-flight {0|2}",
    "group-order strict",
    "fair yes",
    "max-length {2|5}",
    "max-bytes {8|20} {|overflow drop-oldest}",
    "overflow {drop-oldest|drop-newest|drop-expiring|dead} max-length {2|5}",
    "idle-delete 5s",
    "unmatched drop",
    "tenant-max-jobs 10",
    "tenant-max-bytes 40",
    "tenant-rate 5/s",
    "tenant-max-connections 5",
    "purged-until $now-{0|2000}",
];

/// Pairs of a feature and another feature that it requires.
pub const NEEDS: &[(&str, &str)] = &[
    ("REPLAY", "keep-body"),
    ("QREAD", "keep-body"),
    ("REDRIVE", "DEAD"),
    ("NACK-DELAY", "NACK"),
    ("NOCOUNT", "NACK"),
    ("FIND", "NACK-DELAY"),
    ("FIND", "NACK"),
    ("FOR", "WORKING"),
    ("HISTORY", "NACK"),
    ("BARRIER", "GROUP"),
    ("BARRIER", "group-in-flight"),
    ("max-deliveries", "NACK"),
    ("DECLARE", "NACK"),
    ("RERUN", "NACK"),
    ("QUNBIND", "QBIND"),
    ("BODY", "QBIND"),
    ("CANCEL-KEY", "DEDUP"),
];

/// Features that guarantee fewer than two replicas. They are never combined with faults that lose data.
pub const SINGLE_COPY: &[&str] = &["REPLICATE-1", "ASYNC", "DELJOB"];
