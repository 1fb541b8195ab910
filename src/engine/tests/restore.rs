//! Checks the state of jobs after AOF records are restored, and the snapshot records that `Engine::walk`
//! produces.
//!
//! A `Standing` record updates the due time, counters and flags of an earlier job. RC1's files have no due times
//! (`DUE_UNKNOWN`).

use std::borrow::Cow;
use std::num::NonZeroU16;

use crate::aof::{Acked, JobRecord, Record, Standing};
use crate::bus::NodesConf;
use crate::engine::api::input::{Control, Input, Persistence};
use crate::engine::api::{AddJob, ClientId, Effects, EngineSettings, Hold, Replication, Request};
use crate::engine::store::journal::Walk;
use crate::engine::store::restore::Requeueing;
use crate::engine::{Engine, Seed};
use crate::types::{BodyArg, Ctime, Extras, JobId, JobImage, Millis, NodeId, Span32, UnixMillis};

const NOW: UnixMillis = UnixMillis(1_800_000_000_000);
const ME: NodeId = NodeId::from_bytes([1; 20]);
const OTHER: NodeId = NodeId::from_bytes([2; 20]);
/// The flag of a job that has been queued before.
const ANNOUNCED: u8 = 1;
/// The flag, in the AOF, of a job that is in backoff.
const HELD: u8 = 1 << 6;

fn engine() -> Engine {
    engine_with(5)
}

fn engine_with(seed: u8) -> Engine {
    Engine::new(EngineSettings::default(), &NodesConf::alone(ME, 7711), Seed([seed; 32]), NOW)
}

fn id(number: u8, retry: u64) -> JobId {
    JobId::new([1; 4], [number; 18], Millis(86_400_000), retry > 0)
}

/// Builds the record of a queued job. `retry` is in seconds, and 0 means at most once. The job was created `10 *
/// number` seconds ago, and `nodes` are its holders.
fn job(number: u8, retry: u64, nodes: &[NodeId]) -> JobRecord<'static> {
    let image = JobImage {
        id: id(number, retry),
        state: JobRecord::QUEUED,
        flags: ANNOUNCED,
        replicate: 1,
        expires_at: NOW + Millis::from_secs(1000),
        ctime: Ctime::at(NOW - Millis::from_secs(10 * u64::from(number))),
        delay: Span32::ZERO,
        retry: Span32::new(Millis::from_secs(retry)),
        nacks: 0,
        additional_deliveries: 0,
        queue: Cow::Borrowed(b"q"),
        body: BodyArg::Owned(vec![number]),
        nodes: Cow::Owned(nodes.to_vec()),
        extras: Extras::NONE,
    };
    let requeue_at = if retry == 0 { UnixMillis::NEVER } else { NOW + Millis::from_secs(retry) };
    JobRecord { image, requeue_at }
}

/// Returns a new engine that has loaded `records`.
fn restored(records: Vec<Record<'_>>, requeueing: Requeueing) -> Engine {
    let mut engine = engine();
    records.into_iter().for_each(|record| engine.restore(record));
    engine.finish_restore(NOW, requeueing);
    engine.audit().expect("the parts agree");
    engine
}

/// Returns how many jobs are active, queued and acknowledged.
fn counts(engine: &Engine) -> [u64; 3] {
    let [0, active, queued, acked] = engine.job_counts() else { panic!("no job waits for copies") };
    [active, queued, acked]
}

/// Advances the engine to `millis` after the restart, and returns how many jobs are queued.
fn queued_after(engine: &mut Engine, millis: u64) -> u64 {
    let until = NOW + Millis(millis);
    while let Some(at) = engine.next_deadline().filter(|at| *at <= until) {
        engine.advance(at, &mut Effects::new());
    }
    counts(engine)[1]
}

/// How many jobs wait in a queue.
fn waiting_in(engine: &Engine, queue: &[u8]) -> u64 {
    engine.queue_facts(queue).map_or(0, |facts| facts.len)
}

/// Builds an ADDJOB with one replica. `delay` is in seconds.
fn add(delay: u64) -> Request<'static> {
    Request::AddJob(AddJob {
        queue: b"q",
        body: BodyArg::Borrowed(b"x"),
        timeout: Millis(0),
        replicate: NonZeroU16::new(1),
        ttl: Some(Millis(1_000_000)),
        retry: None,
        delay: Span32::new(Millis::from_secs(delay)),
        maxlen: None,
        replication: Replication::Sync,
        extras: Extras::NONE,
        at: None,
    })
}

/// Builds the record that a worker has the job, with a lease that ends 7 seconds after the restart.
fn delivered(number: u8, retry: u64) -> Record<'static> {
    Record::Standing(Standing {
        id: id(number, retry),
        requeue_at: NOW + Millis::from_secs(7),
        nacks: 3,
        additional_deliveries: 2,
        flags: ANNOUNCED | JobRecord::DELIVERED,
        queued: false,
    })
}

#[test]
fn jobs_without_other_holders_are_requeued_and_the_rest_wait() {
    let jobs = || {
        vec![
            Record::Job(job(1, 100, &[ME])),
            Record::Job(job(2, 100, &[ME, OTHER])),
            Record::Job(job(3, 0, &[ME])),
            Record::Job(job(4, 0, &[ME])),
            delivered(4, 0),
            Record::Job(job(5, 100, &[ME])),
            delivered(5, 100),
        ]
    };
    // The other holder of job 2 is not a member now, but may have the job queued and may return.
    let mut engine = restored(jobs(), Requeueing::Own);
    assert_eq!(counts(&engine), [3, 2, 0]);
    assert_eq!(queued_after(&mut engine, 2_999), 2, "the other holder may object to job 2");
    assert_eq!(queued_after(&mut engine, 6_999), 3, "the lease goes on where it was");
    assert_eq!(queued_after(&mut engine, 7_000), 4);
    assert_eq!(counts(&restored(jobs(), Requeueing::All)), [2, 3, 0]);
}

#[test]
fn jobs_that_workers_had_before_the_restart_are_in_flight_after_it() {
    let over = |number, retry, requeue_at| {
        let Record::Standing(standing) = delivered(number, retry) else { unreachable!("it makes one") };
        Record::Standing(Standing { requeue_at, ..standing })
    };
    let records = vec![
        Record::Job(job(1, 100, &[ME, OTHER])),
        Record::Job(job(2, 100, &[ME])),
        delivered(2, 100),
        Record::Job(job(3, 0, &[ME])),
        delivered(3, 0),
        Record::Job(job(4, 100, &[ME])),
        over(4, 100, NOW),
        Record::Job(job(5, 0, &[ME])),
        delivered(5, 0),
        Record::Forgotten { id: id(5, 0) },
        Record::Job(job(6, 0, &[ME])),
        delivered(6, 0),
        Record::Job(job(6, 0, &[ME])),
        Record::Job(job(7, 100, &[ME])),
    ];
    let mut engine = restored(records, Requeueing::Own);
    let in_flight = |engine: &Engine| engine.queue_facts(b"q").map(|queue| (queue.len, queue.in_flight));
    assert_eq!(
        in_flight(&engine),
        Some((2, 3)),
        "6 and 7 wait; 2 and 3 are at work, the other holder of 1 is asked, 4 is late"
    );
    assert_eq!(queued_after(&mut engine, 7_000), 5, "1, 2 and 4 are queued again");
    assert_eq!(in_flight(&engine), Some((5, 1)));
    assert_eq!(engine.audit(), Ok(()));
}

/// An at-most-once job that came from another node lists that node as a holder. It must still be requeued.
#[test]
fn an_undelivered_at_most_once_job_is_requeued_whatever_its_holders() {
    let records = vec![
        Record::Job(job(1, 0, &[ME, OTHER])),
        Record::Job(job(2, 0, &[OTHER])),
        Record::Job(job(3, 0, &[ME, OTHER])),
        delivered(3, 0),
    ];
    assert_eq!(counts(&restored(records, Requeueing::Own)), [1, 2, 0]);
}

/// If the clock is set back by hours, a restored job must not wait that much longer.
#[test]
fn a_clock_that_was_set_back_postpones_nothing() {
    let mut late = job(1, 100, &[ME, OTHER]);
    late.image.state = JobRecord::ACTIVE;
    late.requeue_at = NOW + Millis::from_secs(20_000);
    let mut never = job(2, 0, &[OTHER]);
    never.image.state = JobRecord::ACTIVE;
    let mut engine = restored(vec![Record::Job(late), Record::Job(never)], Requeueing::Own);
    assert_eq!(queued_after(&mut engine, 99_000), 0);
    assert_eq!(queued_after(&mut engine, 102_000), 1);
    assert_eq!(queued_after(&mut engine, 900_000), 1, "a copy of a job that may be delivered once waits");
}

/// `NACK … DELAY 55` must not become 13 hours when the clock is set back by 13 hours.
#[test]
fn a_clock_that_was_set_back_postpones_no_job_in_backoff() {
    let set_back = Millis::from_secs(13 * 3600);
    let mut held = job(1, 100, &[ME, OTHER]);
    held.image.state = JobRecord::ACTIVE;
    held.image.flags = HELD | ANNOUNCED | JobRecord::DELIVERED;
    // The job has a TTL of one day, and was nacked within a minute of its creation.
    held.image.expires_at = NOW + set_back + Millis(86_400_000);
    held.requeue_at = NOW + set_back + Millis::from_secs(55);
    let mut engine = restored(vec![Record::Job(held)], Requeueing::Own);
    assert_eq!(queued_after(&mut engine, 54_000), 0);
    assert_eq!(queued_after(&mut engine, 200_000), 1);
}

/// The node sends the remaining backoff to the other holders after a restart, so it must be exact.
#[test]
fn a_backoff_is_as_long_after_a_restart_as_before() {
    let mut held = job(1, 5, &[ME, OTHER]);
    held.image.state = JobRecord::ACTIVE;
    held.image.flags = HELD | ANNOUNCED | JobRecord::DELIVERED;
    held.requeue_at = NOW + Millis::from_secs(21);
    let engine = restored(vec![Record::Job(held)], Requeueing::Own);
    let index = engine.local.store.jobs.find(&id(1, 5)).expect("it is held back");
    assert_eq!(engine.local.store.jobs[index].requeue_at().since(NOW), Millis::from_secs(21));
}

#[test]
fn the_backoff_of_a_job_whose_id_has_the_maximum_ttl_is_neither_dropped_nor_stretched() {
    let (day, pause) = (86_400_000, Millis::from_secs(21));
    for (ttl, set_back) in [(Millis(300 * day), Millis(0)), (Millis(7 * day), Millis(day))] {
        let (mut other, mut held) = (job(2, 5, &[ME]), job(1, 5, &[ME]));
        other.image.expires_at = NOW + set_back + Millis(day);
        let id = JobId::new([9; 4], [9; 18], Millis(300 * day), true);
        (held.image.id, held.image.expires_at) = (id, NOW + set_back + ttl);
        (held.image.state, held.image.flags) = (JobRecord::ACTIVE, HELD | ANNOUNCED | JobRecord::DELIVERED);
        held.requeue_at = NOW + set_back + pause;
        let engine = restored(vec![Record::Job(other), Record::Job(held)], Requeueing::Own);
        let left = engine.local.store.jobs[engine.local.store.jobs.find(&id).expect("it is held back")]
            .requeue_at()
            .since(NOW);
        assert!((pause.0..=pause.0 + 180_000).contains(&left.0), "{left:?}");
    }
}

/// Creation times never go back, so those of new jobs can be hours ahead of the clock. Delays must not count
/// from them.
#[test]
fn a_clock_that_was_set_back_postpones_no_new_job_either() {
    let mut ahead = job(1, 100, &[ME]);
    ahead.image.ctime = Ctime::at(NOW + Millis::from_secs(20_000));
    let rc1 = JobRecord { requeue_at: JobRecord::DUE_UNKNOWN, ..ahead.clone() };
    let mut rc1 = Record::Job(rc1);
    let Record::Job(delayed) = &mut rc1 else { unreachable!() };
    (delayed.image.delay, delayed.image.state) = (Span32::new(Millis::from_secs(60)), JobRecord::ACTIVE);
    let mut engine = restored(vec![rc1], Requeueing::Own);
    engine.step(NOW, Input::Request { client: ClientId(1), request: add(30) }, &mut Effects::new());
    assert_eq!(queued_after(&mut engine, 29_999), 0);
    assert_eq!(queued_after(&mut engine, 30_000), 1);
    assert_eq!(queued_after(&mut engine, 60_000), 2, "one that RC1 wrote down");
}

#[test]
fn jobs_of_rc1_wait_for_their_retry_unless_all_are_queued() {
    let rc1 = |number, retry| {
        Record::Job(JobRecord { requeue_at: JobRecord::DUE_UNKNOWN, ..job(number, retry, &[ME]) })
    };
    let mut engine = restored(vec![rc1(1, 100), rc1(2, 0)], Requeueing::Own);
    assert_eq!(counts(&engine), [2, 0, 0]);
    assert_eq!(queued_after(&mut engine, 99_999), 0);
    assert_eq!(queued_after(&mut engine, 100_000), 1);
    assert_eq!(counts(&restored(vec![rc1(1, 100), rc1(2, 0)], Requeueing::All)), [0, 2, 0]);
}

#[test]
fn a_delay_of_rc1_counts_from_the_creation() {
    let mut delayed = job(1, 100, &[ME]);
    delayed.requeue_at = JobRecord::DUE_UNKNOWN;
    delayed.image.state = JobRecord::ACTIVE;
    delayed.image.delay = Span32::new(Millis::from_secs(60));
    let mut engine = restored(vec![Record::Job(delayed)], Requeueing::Own);
    assert_eq!(queued_after(&mut engine, 49_999), 0, "it was made ten seconds ago");
    assert_eq!(queued_after(&mut engine, 50_000), 1);
}

#[test]
fn a_later_record_wins_except_in_rc1_files_or_after_an_ack() {
    let mut later = job(1, 100, &[ME]);
    later.image.queue = Cow::Borrowed(b"other");
    let two = vec![Record::Job(job(1, 100, &[ME])), Record::Job(later.clone())];
    let engine = restored(two, Requeueing::Own);
    assert_eq!((engine.queue_count(), waiting_in(&engine, b"other")), (1, 1));
    later.requeue_at = JobRecord::DUE_UNKNOWN;
    let two = vec![Record::Job(job(1, 100, &[ME])), Record::Job(later.clone())];
    let engine = restored(two, Requeueing::Own);
    assert_eq!((engine.queue_count(), waiting_in(&engine, b"q")), (1, 1));
    let acked = Record::Acked(Acked {
        id: id(1, 100),
        expires_at: NOW + Millis::from_secs(9),
        holders: Cow::Borrowed(&[ME, OTHER]),
        confirmed: Cow::Borrowed(&[ME]),
    });
    let Record::Standing(mut standing) = delivered(1, 100) else { unreachable!("it is one") };
    standing.queued = true;
    for later in [Record::Job(job(1, 100, &[ME])), Record::Standing(standing)] {
        let done = vec![Record::Job(job(1, 100, &[ME])), acked.clone(), later];
        assert_eq!(counts(&restored(done, Requeueing::All)), [0, 0, 1]);
    }
}

#[test]
fn an_acknowledgement_of_an_unknown_job_is_kept_until_it_expires() {
    let acked = |number, expires_at| {
        Record::Acked(Acked {
            id: id(number, 100),
            expires_at,
            holders: Cow::Borrowed(&[OTHER]),
            confirmed: Cow::Borrowed(&[]),
        })
    };
    let records = vec![acked(1, NOW), acked(2, NOW + Millis(1))];
    assert_eq!(counts(&restored(records, Requeueing::Own)), [0, 0, 1]);
}

/// The job was acknowledged, deleted and acknowledged again, and a power cut destroyed the first of those
/// records.
#[test]
fn an_ack_record_without_holders_applies_to_the_restored_job() {
    let acked = Record::Acked(Acked {
        id: id(1, 100),
        expires_at: NOW + Millis::from_secs(9),
        holders: Cow::Borrowed(&[]),
        confirmed: Cow::Borrowed(&[OTHER]),
    });
    let mut engine = restored(vec![Record::Job(job(1, 100, &[ME])), acked], Requeueing::Own);
    assert_eq!(counts(&engine), [0, 0, 1]);
    assert_eq!(queued_after(&mut engine, 5_000), 0);
    assert_eq!(engine.job_count(), 0, "nobody else is to be told");
}

#[test]
fn a_job_with_other_holders_waits_until_links_are_up() {
    let mut overdue = job(1, 100, &[ME]);
    overdue.requeue_at = NOW - Millis(1);
    // Only a later record says that another node may hold the job.
    let holders = Record::Holders { id: id(1, 100), holders: Cow::Borrowed(&[ME, OTHER]) };
    let mut engine = restored(vec![Record::Job(overdue), holders], Requeueing::Own);
    assert_eq!(counts(&engine), [1, 0, 0]);
    assert_eq!(queued_after(&mut engine, 2_999), 0);
    assert_eq!(queued_after(&mut engine, 5_000), 1);
}

/// The `DELIVERED` flag takes precedence over a record's queued state.
#[test]
fn a_delivered_at_most_once_job_is_never_requeued() {
    let engine_of = |flags, queued| {
        let mut once = job(1, 0, &[ME]);
        once.image.flags = flags;
        once.image.state = if queued { JobRecord::QUEUED } else { JobRecord::ACTIVE };
        once.requeue_at = NOW + Millis(1);
        restored(vec![Record::Job(once)], Requeueing::All)
    };
    for queued in [false, true] {
        let mut engine = engine_of(ANNOUNCED | JobRecord::DELIVERED, queued);
        assert_eq!(queued_after(&mut engine, 900_000), 0);
    }
    assert_eq!(counts(&engine_of(ANNOUNCED, true)), [0, 1, 0]);
    assert_eq!(queued_after(&mut engine_of(ANNOUNCED, false), 1), 1, "its delay goes on");
}

/// The order of jobs must not be reversed because the wall clock was set back.
#[test]
fn jobs_that_are_added_after_a_restart_are_younger_than_those_before() {
    let own = JobId::new(ME.bytes()[..4].try_into().expect("four bytes"), [1; 18], Millis(86_400_000), true);
    let mut late = job(1, 100, &[ME]);
    late.image.id = own;
    late.image.ctime = Ctime::at(NOW + Millis::from_secs(500));
    let mut engine = restored(vec![Record::Job(late)], Requeueing::Own);
    engine.step(NOW, Input::Request { client: ClientId(1), request: add(0) }, &mut Effects::new());
    let ids: Vec<JobId> = next_jobs(&engine, b"q", 2);
    assert_eq!((ids.len(), ids[0]), (2, own));
}

#[test]
fn deleted_flushed_and_expired_jobs_are_not_restored() {
    let mut expired = job(2, 100, &[ME]);
    expired.image.expires_at = NOW;
    let records = vec![
        Record::Job(job(1, 100, &[ME])),
        Record::Forgotten { id: id(1, 100) },
        Record::Forgotten { id: id(9, 100) },
        Record::Job(expired),
        delivered(7, 100),
    ];
    let mut engine = restored(records, Requeueing::All);
    assert_eq!(queued_after(&mut engine, 0), 0);
    assert_eq!(engine.job_count(), 0);
    let records = vec![
        Record::Job(job(1, 100, &[ME])),
        Record::Pause { queue: Cow::Borrowed(b"p"), input: true, output: false },
        Record::Flushed,
        Record::Job(job(3, 100, &[ME])),
    ];
    let engine = restored(records, Requeueing::Own);
    assert_eq!((engine.job_count(), engine.queue_count()), (1, 1));
}

/// Version 0.1.0 stored pauses in the AOF. They are migrated only once, so that later changes are not
/// overwritten.
#[test]
fn pauses_in_an_old_aof_are_migrated_once() {
    let pause = || Record::Pause { queue: Cow::Borrowed(b"p"), input: true, output: false };
    let first = restored(vec![pause()], Requeueing::Own);
    assert!(first.queue_facts(b"p").is_some_and(|queue| queue.pause.input));
    let mut conf = first.nodes_conf();
    assert!(conf.keeps_pauses && conf.policies.len() == 1);
    conf.policies.clear();
    let mut second = Engine::new(EngineSettings::default(), &conf, Seed([7; 32]), NOW);
    second.restore(pause());
    second.finish_restore(NOW, Requeueing::Own);
    assert_eq!(second.queue_count(), 0);
}

/// Restoring the records of a walk into another engine gives the same walk.
#[test]
fn a_walk_yields_the_whole_state() {
    let mut engine = engine();
    let mut records = Vec::new();
    for number in 1..100 {
        records.push(Record::Job(job(number, u64::from(number % 3) * 50, &[ME])));
        if number % 5 == 0 {
            records.push(delivered(number, u64::from(number % 3) * 50));
        }
    }
    records.into_iter().for_each(|record| engine.restore(record));
    engine.finish_restore(NOW, Requeueing::Own);
    let shown = |engine: &Engine, slots| {
        let (mut lines, mut walk) = (Vec::new(), Walk::Start);
        while walk != Walk::Done {
            walk = engine.walk(walk, slots, |record| lines.push(format!("{record:?}")));
        }
        lines.sort();
        lines
    };
    let all = shown(&engine, 7);
    // The additional record holds the key by which IDs encode their slots.
    assert_eq!(all.len(), 99 + 1, "jobs, how IDs name slots");
    assert_eq!(all, shown(&engine, 1000));
    let mut again = self::engine();
    let mut walk = Walk::Start;
    while walk != Walk::Done {
        walk = engine.walk(walk, 10, |record| again.restore(record.clone()));
    }
    again.finish_restore(NOW, Requeueing::Own);
    again.audit().expect("the parts agree");
    assert_eq!(shown(&again, 50), all);
}

#[test]
fn steps_produce_no_records_unless_persistence_is_on() {
    let mut engine = engine();
    let mut out = Effects::new();
    let flush = || Input::Request { client: ClientId(1), request: Request::FlushAll };
    engine.step(NOW, flush(), &mut out);
    assert_eq!(out.appended().count(), 0);
    engine.step(NOW, Input::Control(Control::Persist(Persistence::On)), &mut out);
    assert_eq!((out.appended().count(), out.hold()), (1, Hold::No), "how IDs name slots");
    out.clear();
    engine.step(NOW, flush(), &mut out);
    assert_eq!((out.appended().count(), out.hold()), (1, Hold::Policy));
}

#[test]
fn jobs_that_were_added_here_are_found_by_their_ids_after_a_restart_too() {
    let mut first = engine();
    let mut log: Vec<(u8, Vec<u8>)> = Vec::new();
    let mut step = |engine: &mut Engine, input: Input<'_>| {
        let mut out = Effects::new();
        engine.step(NOW, input, &mut out);
        log.extend(out.appended().map(|(kind, payload)| (kind, payload.to_vec())));
    };
    step(&mut first, Input::Control(Control::Persist(Persistence::On)));
    for _ in 0..3000 {
        step(&mut first, Input::Request { client: ClientId(1), request: add(0) });
    }
    let mut base: Vec<(u8, Vec<u8>)> = Vec::new();
    let mut walk = Walk::Start;
    while walk != Walk::Done {
        walk = first.walk(walk, 100, |record| {
            let mut payload = Vec::new();
            record.encode(&mut payload);
            base.push((record.kind(), payload));
        });
    }
    for records in [log, base] {
        let mut again = engine_with(2);
        for (kind, payload) in &records {
            let mut nodes = Vec::new();
            again.restore(
                Record::decode(*kind, payload, &mut nodes).expect("a record").expect("a known kind"),
            );
        }
        again.finish_restore(NOW, Requeueing::Own);
        again.audit().expect("the parts agree");
        // `indexed` counts the jobs that are not in the slot which their ID encodes.
        assert_eq!((again.job_count(), again.local.store.jobs.indexed()), (3000, 0));
    }
}

#[test]
fn a_walk_does_not_follow_a_growing_backlog() {
    let mut engine = engine();
    let add_jobs = |engine: &mut Engine, count| {
        for _ in 0..count {
            engine.step(NOW, Input::Request { client: ClientId(1), request: add(0) }, &mut Effects::new());
        }
    };
    add_jobs(&mut engine, 2048);
    let (mut walk, mut shown) = (Walk::Start, 0);
    while walk != Walk::Done && shown < 4096 {
        walk = engine.walk(walk, 64, |record| shown += u32::from(matches!(record, Record::Job(_))));
        add_jobs(&mut engine, 64);
    }
    assert_eq!(shown, 2048);
}

/// Without a limit on bytes, SHUTDOWN REWRITE-AOF would buffer 4,096 bodies of 1 MiB each at once.
#[test]
fn a_walk_spreads_long_bodies_over_its_steps() {
    let mut engine = engine();
    for number in 1..=40 {
        let mut long = job(number, 100, &[ME]);
        long.image.body = BodyArg::Owned(vec![number; 100 << 10]);
        engine.restore(Record::Job(long));
    }
    engine.finish_restore(NOW, Requeueing::Own);
    let (mut walk, mut steps) = (Walk::Start, Vec::new());
    while walk != Walk::Done {
        let mut jobs = 0;
        walk = engine.walk(walk, 1000, |record| jobs += u64::from(matches!(record, Record::Job(_))));
        steps.push(jobs);
    }
    assert_eq!((steps.iter().sum::<u64>(), steps.iter().max()), (40, Some(&3)));
}

#[test]
fn delay_and_ttl_survive_a_clock_jump_and_a_restart() {
    const DAYS: Millis = Millis(50 * 86_400_000);
    for ahead in [DAYS.0 as i64, -(DAYS.0 as i64)] {
        let mut out = Effects::new();
        let mut engine = engine();
        engine.step(NOW, Input::Control(Control::Persist(Persistence::On)), &mut out);
        engine.step(NOW, Input::Request { client: ClientId(1), request: add(100) }, &mut out);
        engine.step(NOW, Input::Control(Control::WallClock { ahead }), &mut out);
        // The next process starts from the wall clock, and reads what the rewrite has written.
        let now = UnixMillis(NOW.0.strict_add_signed(ahead));
        let mut next =
            Engine::new(EngineSettings::default(), &NodesConf::alone(ME, 7711), Seed([6; 32]), now);
        let mut walk = Walk::Start;
        while walk != Walk::Done {
            walk = engine.walk(walk, 100, |record| next.restore(record.clone()));
        }
        next.finish_restore(now, Requeueing::Own);
        assert_eq!(counts(&next), [1, 0, 0]);
        next.advance(now + Millis(99_999), &mut out);
        assert_eq!(counts(&next), [1, 0, 0], "the delay goes on where it was");
        next.advance(now + Millis(100_000), &mut out);
        assert_eq!(counts(&next), [0, 1, 0]);
        next.advance(now + Millis(1_000_000), &mut out);
        assert_eq!(counts(&next), [0, 0, 0], "and so does its life");
    }
}

fn next_jobs(engine: &Engine, queue: &[u8], count: usize) -> Vec<JobId> {
    let (_, queue) = engine.local.store.queues.find_queue(queue).expect("it has jobs");
    queue.iter(&engine.local.store.jobs).take(count).map(|index| engine.local.store.jobs[index].id).collect()
}
