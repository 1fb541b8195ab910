//! Tests of the parsers of the commands that add and delete jobs.

use crate::command::testing::{BAD_ID, ID, UNKNOWABLE_ID, check_parsing};

const SYNC_AND_ASYNC: &str =
    "-ERR SYNC waits until the job is on disks, and ASYNC for nothing; give one of them";

const DEFAULTS: &str = "AddJob { queue: \"q\", body: \"b\", timeout: 0, replicate: None, ttl: None, \
                        retry: None, delay: 0, maxlen: None, replication: Sync }";

/// Returns `DEFAULTS` with another value for one field.
fn with(field: &str, value: &str) -> String {
    let (head, tail) = DEFAULTS.split_once(field).expect("a field of ADDJOB");
    let end = tail.find([',', '}']).expect("a field has an end");
    format!("{head}{field}: {value}{}{}", if tail[end..].starts_with('}') { " " } else { "" }, &tail[end..])
}

#[test]
fn addjob_reads_its_options() {
    for (line, expected) in [
        ("ADDJOB q b 0", DEFAULTS.to_owned()),
        ("addjob q b 0", DEFAULTS.to_owned()),
        ("ADDJOB q b ''", DEFAULTS.to_owned()),
        ("ADDJOB q b +5", with("timeout", "5")),
        ("ADDJOB q b 9223372036854775807", with("timeout", "0")),
        ("ADDJOB '' '' 0", DEFAULTS.replace("\"q\"", "\"\"").replace("\"b\"", "\"\"")),
        ("ADDJOB q b 0 REPLICATE 1", with("replicate", "Some(1)")),
        ("ADDJOB q b 0 replicate 65535", with("replicate", "Some(65535)")),
        ("ADDJOB q b 0 TTL 5", with("ttl", "Some(5000)")),
        ("ADDJOB q b 0 TTL +5", with("ttl", "Some(5000)")),
        ("ADDJOB q b 0 TTL 5 TTL 7", with("ttl", "Some(7000)")),
        ("ADDJOB q b 0 TTL 250ms", with("ttl", "Some(250)")),
        ("ADDJOB q b 0 TTL 7d", with("ttl", "Some(604800000)")),
        ("ADDJOB q b 0 TTL 2147483648", with("ttl", "Some(2147483647000)")),
        ("ADDJOB q b 0 TTL 4294967296", with("ttl", "Some(2147483647000)")),
        ("ADDJOB q b 0 RETRY 0", with("retry", "Some(0)")),
        ("ADDJOB q b 0 RETRY ''", with("retry", "Some(0)")),
        ("ADDJOB q b 0 RETRY 1500ms", with("retry", "Some(1500)")),
        ("ADDJOB q b 0 RETRY 9999999999", with("retry", "Some(2147483647000)")),
        ("ADDJOB q b 0 DELAY 9", with("delay", "9000")),
        ("ADDJOB q b 0 DELAY 4294967296", with("delay", "2147483647000")),
        ("ADDJOB q b 0 MAXLEN 1", with("maxlen", "Some(1)")),
        ("ADDJOB q b 0 ASYNC", with("replication", "Async")),
        ("ADDJOB q b 0 aSyNc ASYNC", with("replication", "Async")),
        ("ADDJOB q b 0 SYNC sync", with("replication", "OnDisk")),
        (
            "ADDJOB q b 0 TTL 1000 DELAY 2000",
            with("ttl", "Some(1000000)").replace("delay: 0", "delay: 2000000"),
        ),
    ] {
        check_parsing(line, &expected);
    }
}

#[test]
fn addjob_refuses_with_the_published_texts_in_the_published_order() {
    for (line, expected) in [
        ("ADDJOB q b", "-ERR wrong number of arguments for 'addjob' command"),
        ("ADDJOB q b -1", "-ERR timeout is negative"),
        ("ADDJOB q b abc", "-ERR timeout is not an integer or out of range"),
        ("ADDJOB q b 5x", "-ERR timeout is not an integer or out of range"),
        ("ADDJOB q b abc NOSUCH", "-ERR syntax error"),
        ("ADDJOB q b abc REPLICATE 2 RETRY 0", "-ERR timeout is not an integer or out of range"),
        ("ADDJOB q b -1 TTL 0", "-ERR TTL must be a number > 0"),
        ("ADDJOB q b 0 TTL 0 REPLICATE 0", "-ERR TTL must be a number > 0"),
        ("ADDJOB q b 0 TTL 0 TTL 5", "-ERR TTL must be a number > 0"),
        ("ADDJOB q b 0 REPLICATE", "-ERR syntax error"),
        ("ADDJOB q b 0 TTL", "-ERR syntax error"),
        ("ADDJOB q b 0 RETRY", "-ERR syntax error"),
        ("ADDJOB q b 0 DELAY", "-ERR syntax error"),
        ("ADDJOB q b 0 MAXLEN", "-ERR syntax error"),
        ("ADDJOB q b 0 ASYNC 1", "-ERR syntax error"),
        ("ADDJOB q b 0 SYNC 1", "-ERR syntax error"),
        ("ADDJOB q b 0 SYNC ASYNC", SYNC_AND_ASYNC),
        ("ADDJOB q b abc ASYNC SYNC", SYNC_AND_ASYNC),
        ("ADDJOB q b 0 ''", "-ERR syntax error"),
        ("ADDJOB q b 0 REPLICATE 0", "-ERR REPLICATE must be between 1 and 65535"),
        ("ADDJOB q b 0 REPLICATE -1", "-ERR REPLICATE must be between 1 and 65535"),
        ("ADDJOB q b 0 REPLICATE 65536", "-ERR REPLICATE must be between 1 and 65535"),
        ("ADDJOB q b 0 REPLICATE TTL", "-ERR REPLICATE must be between 1 and 65535"),
        ("ADDJOB q b 0 REPLICATE ''", "-ERR REPLICATE must be between 1 and 65535"),
        ("ADDJOB q b 0 TTL ''", "-ERR TTL must be a number > 0"),
        ("ADDJOB q b 0 TTL -1", "-ERR TTL must be a number > 0"),
        ("ADDJOB q b 0 TTL 1.5", "-ERR TTL must be a number > 0"),
        ("ADDJOB q b 0 TTL 0ms", "-ERR TTL must be a number > 0"),
        ("ADDJOB q b 0 TTL 9223372036854775808", "-ERR TTL must be a number > 0"),
        ("ADDJOB q b 0 RETRY -1", "-ERR RETRY time must be a non negative number"),
        ("ADDJOB q b 0 RETRY soon", "-ERR RETRY time must be a non negative number"),
        ("ADDJOB q b 0 DELAY -1", "-ERR DELAY time must be a non negative number"),
        ("ADDJOB q b 0 DELAY later", "-ERR DELAY time must be a non negative number"),
        ("ADDJOB q b 0 MAXLEN 0", "-ERR MAXLEN must be a positive number"),
        ("ADDJOB q b 0 MAXLEN -1", "-ERR MAXLEN must be a positive number"),
        ("ADDJOB q b 0 MAXLEN x", "-ERR MAXLEN must be a positive number"),
    ] {
        check_parsing(line, expected);
    }
}

#[test]
fn commands_on_single_jobs_check_the_shape_of_ids_first() {
    for (line, expected) in [
        (format!("SHOW {ID}"), format!("Show {{ id: Some({ID}), worker: false, history: false }}")),
        (format!("SHOW {ID} worker"), format!("Show {{ id: Some({ID}), worker: true, history: false }}")),
        (format!("SHOW {ID} x"), "-ERR wrong number of arguments for 'show' command".to_owned()),
        (format!("SHOW {UNKNOWABLE_ID}"), "Show { id: None, worker: false, history: false }".to_owned()),
        (format!("SHOW {BAD_ID}"), "-BADID Invalid Job ID format.".to_owned()),
        ("SHOW ''".to_owned(), "-BADID Invalid Job ID format.".to_owned()),
        ("SHOW a b".to_owned(), "-ERR wrong number of arguments for 'show' command".to_owned()),
        ("DELJOB".to_owned(), "DelJob { ids: [] }".to_owned()),
        (format!("DELJOB {ID} {ID}"), format!("DelJob {{ ids: [{ID:?}, {ID:?}] }}")),
        (format!("DELJOB {ID} {BAD_ID}"), "-BADID Invalid Job ID format.".to_owned()),
        ("LOADJOB x".to_owned(), "-ERR LOADJOB is a special command only processed from AOF".to_owned()),
    ] {
        check_parsing(&line, &expected);
    }
}
