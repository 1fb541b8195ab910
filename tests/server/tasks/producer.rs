//! Typed tasks in Rust, as a producer uses them: the format and options of their jobs, handles, and outages.

use std::collections::BTreeMap;
use std::time::Duration;

use disque::client::{self, Client, Fields, Policy, Reply};
use disque::tasks::{AddOptions, Config, Disque, Error, Failure, Handle, Job, JobId, State, Task};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::client::basics::{client, config, no_wait, pair};
use crate::support::{PATIENCE, Server, free_port};
use crate::tools::freeze;

pub const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Mail {
    pub to: String,
}

pub fn mail(to: &str) -> Mail {
    Mail { to: to.to_owned() }
}

pub const SEND: Task<Mail, usize> = Task::new("mail").enqueue_timeout(PATIENCE);

pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime").block_on(future)
}

pub fn start() -> (Server, Disque, Client) {
    let server = Server::start(&[]);
    let (disque, client) = (Disque::with_config(config(&[&server])), client(&server));
    (server, disque, client)
}

pub fn show(client: &mut Client, id: JobId) -> Fields {
    client.show(&id).expect("SHOW").expect("the job is known")
}

/// Returns a job's attempts, lease, keep time and days to live. A job without a TTL shows one of decades.
fn options_of<R>(client: &mut Client, handle: &Handle<R>) -> [Option<i64>; 4] {
    let shown = show(client, handle.id());
    let days = shown.number("ttl").filter(|ttl| *ttl < 1 << 30).map(|ttl| (ttl + 600) / 86_400);
    [shown.number("max-deliveries"), shown.number("retry"), shown.number("keep"), days]
}

/// Takes the next job of a queue, and acknowledges it with this result.
fn finish_next(client: &mut Client, queue: &str, result: &str) {
    let job = client.get_jobs(&[queue], no_wait()).expect("GETJOB").remove(0);
    client.ack_with_result(&job.id, result).expect("ACKJOB");
}

#[test]
fn a_job_has_json_and_the_defaults_of_the_other_packages() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let handle = block_on(SEND.enqueue(&disque, &mail("alice")))?;
    assert_eq!(options_of(&mut client, &handle), [None, Some(60), Some(3600), None]);
    let shown = show(&mut client, handle.id());
    assert_eq!(shown.number("default-max-deliveries"), Some(14));
    assert_eq!(shown.text("body").as_deref(), Some(r#"{"to":"alice"}"#));
    assert_eq!(shown.text("key").and_then(|key| Some(key.strip_prefix("disque-resend:")?.len())), Some(16));
    assert_ne!(block_on(SEND.enqueue(&disque, &mail("alice")))?.id(), handle.id());
    Ok(())
}

#[test]
fn call_options_override_the_task_which_overrides_the_policy() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let policy = Policy::new().max_deliveries(7).retry(SECOND * 11).ttl(SECOND * 2 * 86_400);
    client.set_policy("mail", &policy)?;
    let (task, data) = (SEND.max_attempts(3).lease(SECOND * 22), mail("a"));
    // An attribute may have the name of an option.
    let own = AddOptions::new().attribute("KEEP", "TTL").max_deliveries(2);
    let plain = block_on(SEND.enqueue(&disque, &data))?;
    assert_eq!(options_of(&mut client, &plain), [None, Some(11), Some(3600), Some(2)]);
    let declared = block_on(task.enqueue(&disque, &data))?;
    assert_eq!(options_of(&mut client, &declared), [Some(3), Some(22), Some(3600), Some(2)]);
    let chosen = block_on(task.enqueue_with(&disque, &data, &own))?;
    assert_eq!(options_of(&mut client, &chosen), [Some(2), Some(22), Some(3600), Some(2)]);
    Ok(())
}

#[test]
fn a_delayed_job_has_no_ttl_and_a_key_of_the_caller_is_kept() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let options = AddOptions::new().delay(SECOND * 40 * 86_400).key("once");
    let [first, second] = [(); 2].map(|()| block_on(SEND.enqueue_with(&disque, &mail("a"), &options)));
    let first = first?;
    assert_eq!((first.id(), options_of(&mut client, &first)[3]), (second?.id(), None));
    assert_eq!(block_on(first.status())?.state, State::Delayed);
    Ok(())
}

#[test]
fn the_options_of_a_call_also_win_beside_the_option_after() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let options = AddOptions::new().max_deliveries(2).after(&[client.add_job("member", "x")?]);
    let handle = block_on(SEND.enqueue_with(&disque, &mail("a"), &options))?;
    assert_eq!(options_of(&mut client, &handle), [Some(2), Some(60), Some(3600), None]);
    Ok(())
}

#[test]
fn many_jobs_get_the_options_of_their_task_and_are_added_all_or_none() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let (task, capture) = (Task::<f64>::new("q").max_attempts(3), Disque::capture());
    assert!(block_on(task.enqueue_many(&disque, &[]))?.is_empty());
    assert!(matches!(block_on(task.enqueue_many(&disque, &[1.0, f64::NAN])), Err(Error::Json(_))));
    let too_many = block_on(task.enqueue_many(&disque, &vec![1.0; 10_001]));
    assert!(matches!(too_many, Err(Error::Client(client::Error::Refused { .. }))), "{too_many:?}");
    let handles = block_on(task.enqueue_many(&disque, &[1.0, 2.0]))?;
    assert_eq!(options_of(&mut client, &handles[1]), [Some(3), Some(60), Some(3600), None]);
    assert_eq!(client.queue_len("q")?, 2);
    block_on(task.enqueue_many(&capture, &[1.0, 2.0]))?;
    assert_eq!(task.captured(&capture), [1.0, 2.0]);
    Ok(())
}

#[test]
fn each_job_gets_the_cost_of_its_data_unless_the_call_sets_one() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let task = Task::<Mail>::new("q").cost(|mail| mail.to.len() as u32);
    let mut handles = block_on(task.enqueue_many(&disque, &[mail("al"), mail("alice")]))?;
    handles.push(block_on(task.enqueue(&disque, &mail("bob")))?);
    handles.push(block_on(task.enqueue_with(&disque, &mail("bob"), &AddOptions::new().cost(40)))?);
    let costs = Vec::from_iter(handles.iter().map(|handle| show(&mut client, handle.id()).number("cost")));
    assert_eq!(costs, [Some(2), Some(5), Some(3), Some(40)]);
    Ok(())
}

fn is_sent<T: Serialize + serde::de::DeserializeOwned>(data: T) -> bool {
    match block_on(Task::<T>::new("q").enqueue(&Disque::capture(), &data)) {
        Err(Error::Json(_)) => false,
        outcome => outcome.map(|_| true).expect("a capture takes all else"),
    }
}

#[test]
fn an_untagged_enum_is_refused_if_it_would_arrive_as_another_variant() {
    #[derive(Serialize, Deserialize)]
    struct Notice {
        to: String,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Event {
        Charge { cents: u32 },
        Refund { cents: u32 },
        Mail(Mail),
        Notice(Notice),
        Credit(u32),
        Debit(u32),
    }
    assert!(is_sent(vec![Event::Charge { cents: 5 }, Event::Mail(mail("a")), Event::Credit(5)]));
    assert!(is_sent(std::borrow::Cow::Borrowed("text")));
    assert!(!is_sent(Event::Refund { cents: 5 }));
    assert!(!is_sent(Some(Event::Notice(Notice { to: "a".to_owned() }))));
    assert!(!is_sent(Event::Debit(5)));
}

#[test]
fn the_tag_of_a_struct_is_no_unknown_field() {
    #[derive(Clone, Copy, Serialize, Deserialize)]
    #[serde(tag = "kind", rename = "refund")]
    struct Refund {
        cents: u128,
        #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
        unread: Option<char>,
    }
    let refund = Refund { cents: u128::MAX, unread: None };
    assert!(is_sent(refund));
    assert!(is_sent((0.5_f32, json!([-1, null]), BTreeMap::from([(1, vec![Some(Ok::<_, ()>(refund))])]))));
    assert!(!is_sent([refund, Refund { unread: Some('a'), ..refund }]));
}

#[test]
fn data_that_would_arrive_changed_is_refused() {
    assert!(is_sent((None::<f64>, Some(1.5), "null".to_owned(), u128::MAX, json!({ "a": null }))));
    assert!(!is_sent(f64::NAN));
    assert!(!is_sent(vec![Some(f64::INFINITY)]));
    assert!(!is_sent(BTreeMap::from([(1, Some(None::<u8>))])));
    assert!(!is_sent(BTreeMap::from([((1, 2), 3)])));
}

proptest::proptest! {
    #[test]
    fn data_arrives_equal_or_is_refused(
        data: (Vec<Option<Option<i64>>>, BTreeMap<String, Option<f32>>, u64), bits: u64,
    ) {
        let (disque, task, data) = (Disque::capture(), Task::<_>::new("q"), (data, f64::from_bits(bits)));
        if block_on(task.enqueue(&disque, &data)).is_ok() {
            proptest::prop_assert_eq!(task.captured(&disque), [data]);
        } else {
            let ((options, numbers, _), number) = data;
            let has_odd_number = !number.is_finite() || numbers.values().flatten().any(|each| !each.is_finite());
            proptest::prop_assert!(has_odd_number || options.contains(&Some(None)));
        }
    }
}

#[test]
fn a_handle_follows_its_job_to_a_dead_letter() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let task = SEND.max_attempts(2).backoff(SECOND * 600, SECOND * 600);
    let handle = block_on(task.enqueue(&disque, &mail("a")))?;
    let (id, status) = (handle.id(), || block_on(handle.status()).expect("the server runs"));
    assert_eq!((status().state, status().attempt), (State::Waiting, 0));
    assert!(matches!(block_on(handle.result_within(Duration::ZERO)), Err(Error::TimedOut(_))));
    client.get_jobs(&["mail"], no_wait())?;
    client.progress(&id, "half")?;
    assert_eq!(
        (status().state, status().attempt, status().progress),
        (State::Running, 1, Some("half".into()))
    );
    client.nack_because(&id, &Failure::from("first"))?;
    assert_eq!((status().state, status().error), (State::Retrying, Some("first".into())));
    client.enqueue(&[id])?;
    client.get_jobs(&["mail"], no_wait())?;
    client.nack_because(&id, &Failure::from("second").for_good())?;
    assert_eq!((status().state, status().error), (State::Failed, Some("second".into())));
    assert_eq!(status().attempt, 2);
    let error = block_on(handle.result()).expect_err("it is dead");
    assert_eq!(error.to_string(), format!("job {id} has failed: second"));
    Ok(())
}

#[test]
fn each_way_to_lack_a_result_has_its_error() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let [misfit, bare, cancelled] =
        [(); 3].map(|()| block_on(SEND.enqueue(&disque, &mail("a"))).expect("added"));
    finish_next(&mut client, "mail", "\"text\"");
    client.ack(&[bare.id()])?;
    block_on(cancelled.cancel())?;
    assert!(matches!(block_on(misfit.result()), Err(Error::Json(_))));
    assert_eq!(block_on(misfit.cast::<Value>().result())?, "text");
    assert!(matches!(block_on(bare.result()), Err(Error::NoResult(_))));
    assert!(
        matches!(block_on(cancelled.result()), Err(Error::Failed { reason, .. }) if reason == "cancelled")
    );
    Ok(())
}

#[test]
fn a_prepared_job_waits_for_its_commit() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let handle = block_on(SEND.prepare(&disque, &mail("a"), SECOND * 600))?;
    assert_eq!((block_on(handle.status())?.state, client.queue_len("mail")?), (State::Prepared, 0));
    block_on(handle.commit())?;
    assert_eq!((block_on(handle.status())?.state, client.queue_len("mail")?), (State::Waiting, 1));
    Ok(())
}

#[test]
fn a_commit_fails_if_its_job_has_expired() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let expired = block_on(SEND.ttl(SECOND).prepare(&disque, &mail("a"), SECOND / 2))?;
    let options = AddOptions::new().ttl(SECOND).keep(SECOND * 600);
    let plain = client.prepared(("q", "x"), &options, SECOND / 2, |id| {
        for job in [expired.clone(), Task::<Mail, usize>::new("q").handle(&disque, id)] {
            crate::tools::wait_until("it expires", || {
                block_on(job.status()).expect("SHOW").state.has_ended()
            });
        }
        Ok(())
    });
    let outcome = block_on(expired.commit());
    assert!(matches!(&outcome, Err(Error::Failed { reason, .. }) if reason == "expired"), "{outcome:?}");
    assert!(matches!(plain, Err(client::Error::CommitUnconfirmed { .. })), "{plain:?}");
    Ok(())
}

#[test]
fn a_commit_after_the_end_of_its_job_succeeds_only_if_that_is_known_to_have_run() -> Result<(), Error> {
    let (server, disque, mut other) = start();
    let kept = SECOND * 600;
    for (ending, keep, is_ok) in
        [("ACKJOB", kept, true), ("ACKJOB", Duration::ZERO, false), ("CANCEL", kept, false)]
    {
        // The handler of a status check commits the job first.
        let mut run = |id: JobId| {
            other.enqueue(&[id])?;
            other.command(&["GETJOB", "FROM", "mail"])?;
            other.command(&[ending, &id.to_string()])
        };
        let handle = block_on(SEND.keep(keep).prepare(&disque, &mail("a"), kept))?;
        run(handle.id())?;
        let plain = client(&server).prepared(("mail", "x"), &AddOptions::new().keep(keep), kept, run);
        assert_eq!((block_on(handle.commit()).is_ok(), plain.is_ok()), (is_ok, is_ok), "{ending} {keep:?}");
    }
    Ok(())
}

#[test]
fn a_commit_may_be_forwarded_and_repeated() -> Result<(), Error> {
    let (one, two) = pair();
    let [here, there] = [&one, &two].map(|server| Disque::with_config(config(&[server])));
    // A job without a lease has only one replica.
    let handle = block_on(SEND.lease(Duration::ZERO).prepare(&here, &mail("a"), SECOND * 600))?;
    block_on(SEND.handle(&there, handle.id()).commit())?;
    block_on(handle.commit())?;
    finish_next(&mut client(&one), "mail", "1");
    block_on(handle.commit())
}

#[test]
fn many_waits_for_results_hold_up_neither_an_enqueue_nor_each_other() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    block_on(async {
        let mut waits = Vec::new();
        for _ in 0..100 {
            let handle = SEND.enqueue(&disque, &mail("a")).await?;
            waits.push(tokio::spawn(async move { handle.result_within(Duration::MAX).await }));
        }
        let urgent = Task::<(), usize>::new("urgent").enqueue(&disque, &()).await?;
        finish_next(&mut client, "urgent", "7");
        assert_eq!(urgent.result().await?, 7);
        (0..100).for_each(|number| finish_next(&mut client, "mail", &number.to_string()));
        for (number, wait) in waits.into_iter().enumerate() {
            assert_eq!(wait.await.expect("no panic")?, number);
        }
        Ok(())
    })
}

#[test]
fn another_node_finds_the_status_and_result_of_a_job_or_that_there_is_none() -> Result<(), Error> {
    let (one, two) = pair();
    let [here, there] = [&one, &two].map(|server| Disque::with_config(config(&[server])));
    let added = block_on(SEND.enqueue_with(&here, &mail("a"), &AddOptions::new().replicate(1)))?;
    let handle = SEND.handle(&there, added.id());
    assert_eq!(block_on(handle.status())?.state, State::Waiting);
    finish_next(&mut client(&one), "mail", "1");
    assert_eq!(block_on(handle.result())?, 1);
    let unknown = SEND.handle(&there, Job::for_test(&there).id());
    assert_eq!(block_on(unknown.status())?.state, State::Unknown);
    assert!(matches!(block_on(unknown.result_within(Duration::MAX)), Err(Error::ResultExpired(_))));
    Ok(())
}

#[test]
fn an_enqueue_leaves_a_frozen_node() -> Result<(), Error> {
    let (one, two) = pair();
    let (disque, options) = (Disque::with_config(config(&[&one])), AddOptions::new().replicate(1));
    block_on(SEND.enqueue_with(&disque, &mail("before"), &options))?;
    let _frozen = freeze(&one);
    let handle = block_on(SEND.enqueue_with(&disque, &mail("after"), &options))?;
    assert_eq!(show(&mut client(&two), handle.id()).text("body").as_deref(), Some(r#"{"to":"after"}"#));
    Ok(())
}

#[test]
fn a_call_ends_at_its_deadline_and_the_next_ones_send_nothing_until_a_node_answers() -> Result<(), Error> {
    let (server, disque, mut client) = start();
    let enqueue = |task: Task<Mail, usize>, to| block_on(task.enqueue(&disque, &mail(to)));
    enqueue(SEND, "before")?;
    // The next call may get a new connection. A paused node accepts it, and holds only the ADDJOB.
    client.command(&["CLIENT", "PAUSE", "600000"])?;
    let lost = enqueue(SEND.enqueue_timeout(SECOND / 10), "lost");
    assert!(matches!(lost, Err(Error::Client(client::Error::Lost { .. }))), "{lost:?}");
    let frozen = freeze(&server);
    // Without the outage, this call would wait for ever.
    let refused = enqueue(SEND.enqueue_timeout(Duration::MAX), "refused");
    assert!(matches!(refused, Err(Error::Client(client::Error::Unreachable { .. }))), "{refused:?}");
    drop(frozen);
    client.command(&["CLIENT", "UNPAUSE"])?;
    crate::tools::wait_until("a call succeeds", || enqueue(SEND, "after").is_ok());
    assert!(client.peek("mail", 10)?.iter().all(|job| job.body != br#"{"to":"refused"}"#));
    Ok(())
}

#[test]
fn a_wait_for_a_result_outlasts_an_outage() -> Result<(), Error> {
    let (server, disque, mut client) = start();
    let id = block_on(SEND.enqueue(&disque, &mail("a")))?.id();
    let handle = SEND.enqueue_timeout(SECOND / 10).handle(&disque, id);
    let frozen = freeze(&server);
    block_on(async {
        let patient = handle.clone();
        let patient = tokio::spawn(async move { patient.result_within(PATIENCE).await });
        assert!(matches!(handle.status().await, Err(Error::Client(_))));
        assert!(matches!(handle.result_within(SECOND * 2).await, Err(Error::Client(_))));
        drop(frozen);
        finish_next(&mut client, "mail", "1");
        assert_eq!(patient.await.expect("no panic")?, 1);
        Ok(())
    })
}

#[test]
fn a_closed_port_is_named_in_the_error() {
    let address = format!("127.0.0.1:{}", free_port());
    let disque = Disque::with_config(Config::new(&address).expect("an address").rounds(1));
    let error = block_on(SEND.enqueue(&disque, &mail("a"))).expect_err("nothing listens");
    assert!(error.to_string().starts_with(&format!("no node could be reached ({address}: ")), "{error}");
}

#[test]
fn each_call_of_a_burst_gets_its_own_job_or_refusal() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    client.add_job("mail", "first")?;
    let is_refused = |number: usize| number.is_multiple_of(7);
    let enqueue = move |number: usize, disque: Disque| async move {
        let options = AddOptions::new().max_len(if is_refused(number) { 1 } else { 9999 });
        SEND.enqueue_with(&disque, &mail(&number.to_string()), &options).await
    };
    block_on(async {
        for (number, call) in
            Vec::from_iter((0..700).map(|number| (number, tokio::spawn(enqueue(number, disque.clone())))))
        {
            let outcome = call.await.expect("no panic");
            if is_refused(number) {
                assert!(matches!(outcome, Err(Error::Client(error)) if error.code() == Some("MAXLEN")));
            } else {
                assert_eq!(
                    show(&mut client, outcome?.id()).text("body"),
                    Some(format!(r#"{{"to":"{number}"}}"#))
                );
            }
        }
        Ok::<(), Error>(())
    })?;
    assert_eq!(client.command(&["QLEN", "mail"])?, Reply::Integer(601));
    Ok(())
}

#[test]
fn a_capture_records_jobs_without_a_server() -> Result<(), Error> {
    let disque = Disque::capture().queue_prefix("shop:");
    block_on(async {
        let alice = SEND.enqueue(&disque, &mail("alice")).await?;
        SEND.enqueue(&disque, &mail("bob")).await?.cancel().await?;
        let carol = SEND.prepare(&disque, &mail("carol"), SECOND).await?;
        assert_eq!(SEND.captured(&disque), [mail("alice")]);
        carol.commit().await?;
        assert_eq!(SEND.captured(&disque), [mail("alice"), mail("carol")]);
        assert_eq!((alice.queue(), alice.status().await?.state), ("shop:mail", State::Waiting));
        assert!(matches!(alice.result().await, Err(Error::TimedOut(_))));
        Ok(())
    })
}

#[test]
fn a_job_id_is_text_in_a_url_and_in_json() -> Result<(), Box<dyn std::error::Error>> {
    let text = "D-d4b00577-BCslPUWLwDHs4w7On7XFOoD4-05a1";
    let id: JobId = text.parse()?;
    assert_eq!(serde_json::to_value(id)?, text);
    assert_eq!(serde_json::from_value::<JobId>(text.into())?, id);
    assert!(text[1..].parse::<JobId>().is_err());
    assert!(serde_json::from_value::<JobId>("D-".into()).is_err());
    let (task, disque) = (Task::<JobId>::new("q"), Disque::capture());
    block_on(task.enqueue(&disque, &id))?;
    assert_eq!(task.captured(&disque), [id]);
    Ok(())
}

#[test]
fn a_ttl_counts_from_the_end_of_a_delay() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    for (delay, minutes) in [(60, 6), (300, 10), (7200, 125)] {
        let options = AddOptions::new().delay(delay * SECOND);
        let handle = block_on(SEND.ttl(300 * SECOND).enqueue_with(&disque, &mail("a"), &options))?;
        let shown = show(&mut client, handle.id());
        assert_eq!(shown.number("ttl").map(|left| (left + 59) / 60), Some(minutes));
        assert_eq!(shown.number("retry"), Some(30));
    }
    Ok(())
}
