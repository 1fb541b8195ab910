//! FIND and CONTAINS match what a user wrote, and not what the server, the packages or their frameworks add to it.

use disque::types::Millis;

use crate::net::Net;

const UUID: &str = "9fd3ff7a-73c0-4d1f-ac70-dd43b41a05c9";
const CELERY: &str = r#"{"body": "[[\"IBM\"], {\"n\": 2}, {\"callbacks\": null, \"errbacks\": null, \"chain\": null, \"chord\": null}]", "content-encoding": "utf-8", "content-type": "application/json", "headers": {"lang": "py", "task": "shop.bill", "id": "UUID", "shadow": null, "eta": null, "expires": null, "group": null, "group_index": null, "retries": 0, "timelimit": [null, null], "root_id": "UUID", "parent_id": null, "argsrepr": "['IBM']", "kwargsrepr": "{'n': 2}", "origin": "gen28535@vm", "ignore_result": false, "replaced_task_nesting": 0, "stamped_headers": null, "stamps": {}, "region": "eu"}, "properties": {"correlation_id": "UUID", "reply_to": "37d6009e-9694-3050-abc3-1fac0d1d12e2", "delivery_mode": 2, "delivery_info": {"exchange": "", "routing_key": "celery"}, "priority": 0, "body_encoding": null, "delivery_tag": "3166bfa0-2e8a-4e4f-a270-414a76901989"}}"#;
const DJANGO: &str = r#"{"task":"shop.bill","args":["IBM"],"kwargs":{"region":"eu"},"queue_name":"default","priority":0,"status":"READY","errors":[],"worker_ids":[],"return_value":null,"format":2,"enqueued_at":"2027-01-05T16:24:05+00:00","started_at":null,"last_attempted_at":null,"finished_at":null,"run_after":null}"#;
const LARAVEL: &str = r#"{"uuid":"UUID","displayName":"App\\Jobs\\Bill","job":"Illuminate\\Queue\\CallQueuedHandler@call","maxTries":null,"maxExceptions":null,"failOnTimeout":false,"backoff":null,"timeout":null,"retryUntil":null,"data":{"commandName":"App\\Jobs\\Bill","command":"O:13:\"App\\Jobs\\Bill\":1:{s:8:\"customer\";s:3:\"IBM\";}"},"createdAt":1799166245,"region":"eu"}"#;
const SYMFONY: &str = r#"{"class":"App\\Bill","body":"O:36:\\\"Symfony\\\\Component\\\\Messenger\\\\Envelope\\\":2:{s:44:\\\"\\0Symfony\\\\Component\\\\Messenger\\\\Envelope\\0stamps\\\";a:0:{}s:45:\\\"\\0Symfony\\\\Component\\\\Messenger\\\\Envelope\\0message\\\";O:8:\\\"App\\\\Bill\\\":1:{s:8:\\\"customer\\\";s:3:\\\"IBM\\\";}}","headers":{}}"#;

/// Checks which texts select the one waiting job that `add` leaves in `q`. The texts are separated by spaces.
#[track_caller]
fn check(add: impl Fn(&mut Net), conditions: &[&str], found: &str, missed: &str) {
    let mut wrong = Vec::new();
    for (texts, expected) in [(found, ":1"), (missed, ":0")] {
        for (text, condition) in
            texts.split_whitespace().flat_map(|text| conditions.iter().map(move |c| (text, c)))
        {
            let mut net = Net::of(1);
            add(&mut net);
            let line = format!("CANCEL IN q STATE waiting {condition} \"{text}\"");
            wrong.extend((net.call(0, &line) != expected).then_some(line));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[track_caller]
fn check_options(options: &str, found: &str, missed: &str) {
    check(|net| _ = net.add_job(0, &format!("ADDJOB q x 0 {options}")), &["FIND", "CONTAINS"], found, missed);
}

/// FIND sees only the start of a body, so it is checked only for what it must miss.
#[track_caller]
fn check_body(body: &str, found: &str, missed: &str) {
    let add =
        |net: &mut Net| _ = net.call_ok(0, &format!("ADDJOBS q 0 BODIES \"{}\"", body.replace("UUID", UUID)));
    check(add, &["CONTAINS"], found, missed);
    check(add, &["FIND"], "", missed);
}

#[test]
fn a_key_is_searched_as_far_as_the_user_chose_it() {
    check_options("DEDUP disque-resend:q0IbMz_4hTT-81aa", "", "IBM send disque :");
    check_options(
        r#"DEDUP disque-resend:q0IbMz_4hTT-81aa:{"task":"bill","args":["SAP"],"queue_name":"default"}"#,
        "bill sap",
        "IBM task default",
    );
    check_options("DEDUP disque-rerun:12:shop-IBM", "shop-ibm", "run 12 disque");
    check_options(&format!("DEDUP celery-task-meta-{UUID}"), UUID, "task 73c0");
    check_options("DEDUP D-da584d4c-nITAwKSg4Lm+fvdj4/V9fZLS-05a1", "", "ITA");
    check_options("DEDUP resend:IBM", "send IBM", "");
    check_options("DEDUP \"after lunch\"", "after lunch", "");
    check_options("DEDUP \"replay of IBM\"", "replay IBM", "");
}

#[test]
fn the_keys_of_successors_and_replays_are_not_searched() {
    let then = |net: &mut Net| {
        net.add_job(0, "ADDJOB first x 0");
        let job = net.fetch(0, "FROM first");
        net.call_ok(0, &format!("ACKJOB {} THEN ADDJOB q IBM 0", job.id));
    };
    check(then, &["FIND", "CONTAINS"], "IBM", "after D-");
    let replay = |net: &mut Net| {
        net.call_ok(0, "QCONF SET q keep 1h keep-body yes");
        net.add_job(0, "ADDJOB q IBM 0");
        let job = net.fetch(0, "FROM q");
        net.call_ok(0, &format!("ACKJOB {}", job.id));
        net.call_ok(0, "REPLAY q");
        net.run(Millis(1000));
    };
    check(replay, &["FIND", "CONTAINS"], "IBM", "again D- 0");
}

#[test]
fn a_generated_attribute_is_found_only_by_its_name_and_value() {
    let trace = "ATTR traceparent 00-4bf92f3577b34da6-00f067aa0ba902b7-01 ATTR tracestate rojo=1";
    check_options(trace, "traceparent=00-4bf9", "parent 3577 rojo");
    check_options(
        "ATTR disque-options own ATTR disque-after server",
        "disque-options=own",
        "own option server",
    );
    check_options(
        "ATTR disque-commit prepared ATTR earlier-attempts 7 ATTR next-attempt 8",
        "",
        "commit red 7 8 next",
    );
    check_options("ATTR owner server ATTR disque-team red", "own server team red", "");
    check_options("ATTR schedule weekly ATTR due friday", "schedule weekly due friday", "");
}

#[test]
fn the_job_of_a_schedule_is_found_by_the_schedules_name() {
    let run = |net: &mut Net| {
        net.call_ok(0, "CRON SET disque-task:nightly EVERY 1m QUEUE q BODY x");
        net.run_until(Millis(61_000), |net| net.jobs() > 0);
    };
    check(run, &["FIND", "CONTAINS"], "night schedule=disque-task:night", "task schedule due 20");
}

#[test]
fn the_markers_of_the_packages_are_not_searched() {
    let callback = r#"{"$after":[["mail","D-da584d4c-nITAwKSg4Lm+fvdj4/V9fZLS-05a1"]],"$body":{"to":"IBM"}} only-if-succeeded"#;
    check_body(callback, "IBM \"to\":", "after body mail ITA succeeded");
    check_body(r#"{"a":{"n":1,"$disque.unset":["n"]},"to":"IBM"}"#, "\"n\":1 IBM", "set disque");
    check_body(r#"{"$barrier":true}"#, "", "bar true");
}

#[test]
fn the_envelopes_of_frameworks_are_not_searched() {
    check_body(
        CELERY,
        &format!("IBM shop.bill region {UUID}"),
        "chain json utf 73c0 1989 retries celery task",
    );
    let step = r#"[{\"task\": \"shop.mail\", \"args\": [\"SAP\"], \"kwargs\": {\"to\": 1}, \"options\": {\"task_id\": \"f00d\"}, \"immutable\": false}]"#;
    let chain = CELERY.replace(r#"\"chain\": null"#, &format!(r#"\"chain\": {step}"#));
    check_body(&chain, "IBM shop.mail SAP", "chain args options f00d immutable task");
    check_body(DJANGO, "IBM shop.bill \"region\":\"eu\"", "task default ready error 2027");
    check_body(LARAVEL, &format!("IBM Bill customer region {UUID}"), "queue timeout 73c0 name 1799");
    check_body(SYMFONY, "IBM Bill customer", "class messenger stamps headers");
}

#[test]
fn a_body_that_only_resembles_an_envelope_is_searched_whole() {
    check_body(r#"{"task":"bill","args":[1],"status":"ready"}"#, "task ready \"args\":[1]", "");
    check_body(r#"{"uuid":"UUID","job":"clerk"}"#, "uuid 73c0 clerk", "");
    check_body(r#"{"body":"hello","headers":{"id":"4711"}}"#, "body 471", "");
    check_body(r#"{"task":"bill","args"#, "bill", "");
}
