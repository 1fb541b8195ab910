//! What nodes tell the web page: each job once, whoever holds copies of it.

use std::collections::BTreeMap;

use disque::bus::Search;
use disque::engine::{AskPages, Input, JobStates, QueueRequest, Reply, Request};
use disque::types::pages::{Matches, Page, PageRequest};
use disque::types::{FoundJob, JobId, Millis, QueueFigures};

use crate::net::{Net, id};

/// Returns all pages of all living nodes, from the page `first` on.
fn pages(net: &mut Net, first: &PageRequest) -> Vec<Page> {
    let mut pages = Vec::new();
    let alive: Vec<_> = (0..net.nodes.len()).filter(|place| net.nodes[*place].up).collect();
    for place in alive {
        let mut next = Some(first.clone());
        while let Some(request) = next {
            let asked = AskPages { ticket: 7, pages: vec![(id(place + 1), request)] };
            let reply = net.request(place, Request::Queue(QueueRequest::AskPages(Box::new(asked))));
            let Reply::Pages(mut answers) = reply else { panic!("{place} has answered {reply:?}") };
            let (_, answer) = answers.pages.pop().expect("a node answers itself at once");
            pages.push(answer.page);
            next = answer.next;
        }
    }
    pages
}

fn ask(net: &mut Net, search: &Search) -> Vec<Matches> {
    let matches = |page| match page {
        Page::Jobs(matches) | Page::Outcomes(matches, _) => matches,
        other => panic!("{other:?} answers no search"),
    };
    pages(net, &PageRequest::Jobs { search: search.clone(), slot: 0 }).into_iter().map(matches).collect()
}

/// Returns a search for the jobs in `state` that contain `text`.
fn search(state: &str, text: &str) -> Search {
    let mut states = JobStates::default();
    assert!(state == "dead" || states.insert(state.as_bytes()));
    let mut search = Search::default();
    (search.states, search.dead, search.most) = (states.bits(), state == "dead", 100);
    search.criteria.find = text.into();
    search
}

fn count(net: &mut Net, state: &str) -> u64 {
    count_with(net, state, "")
}

fn count_with(net: &mut Net, state: &str, text: &str) -> u64 {
    ask(net, &search(state, text)).iter().map(|matches| matches.count).sum()
}

fn figures(net: &mut Net) -> BTreeMap<String, QueueFigures> {
    let mut queues: BTreeMap<String, QueueFigures> = BTreeMap::new();
    let rows = |page| match page {
        Page::Queues(rows) => rows,
        other => panic!("{other:?} has no statistics"),
    };
    for queue in pages(net, &PageRequest::Tallies { slot: 0 }).into_iter().flat_map(rows) {
        queues.entry(String::from_utf8_lossy(&queue.name).into_owned()).or_default().add(&queue);
    }
    queues
}

/// Three nodes, and on all of them 4 jobs that wait, 3 with workers, 2 delayed, 2 held back, and a dead letter.
fn cluster() -> Net {
    let mut net = Net::cluster(3);
    for number in 0..2 {
        net.add_job(number, "ADDJOB later b 0 REPLICATE 3 DELAY 500");
    }
    for number in 0..6 {
        net.add_job(number % 3, "ADDJOB q b 0 REPLICATE 3 RETRY 1000");
        let job = net.take(number % 3, "q").expect("it was added there");
        match number {
            0 | 1 => assert_eq!(net.call(number % 3, &format!("NACK {job} DELAY 400s REASON tired")), ":1"),
            2 => assert_eq!(net.call(number % 3, &format!("NACK {job} DEAD REASON broken")), ":1"),
            _ => {}
        }
    }
    for number in 0..4 {
        net.add_job(
            number % 3,
            &format!("ADDJOB q body-{number} 0 REPLICATE 3 RETRY 1000 ATTR user u{number}"),
        );
    }
    net.run(Millis(500));
    net
}

#[test]
fn each_job_is_counted_once_in_its_state() {
    let mut net = cluster();
    let states = ["waiting", "working", "delayed", "retrying", "dead"];
    assert_eq!(states.map(|state| count(&mut net, state)), [4, 3, 2, 2, 1]);
    let queues = figures(&mut net);
    let told = |name: &str| {
        let queue = &queues[name];
        [queue.len, queue.in_flight, queue.delayed, queue.retrying, queue.dead, queue.letters]
    };
    assert_eq!(told("q"), [4, 3, 0, 2, 1, 0]);
    assert_eq!(told("later"), [0, 0, 2, 0, 0, 0]);
    assert_eq!(told("q.dead"), [1, 0, 0, 0, 0, 1]);
}

#[test]
fn replicas_report_the_jobs_of_a_dead_node() {
    let mut net = cluster();
    net.kill(0);
    net.run(Millis(60_000));
    assert_eq!([count(&mut net, "delayed"), count(&mut net, "retrying")], [2, 2]);
}

#[test]
fn a_due_job_no_longer_counts_as_delayed_on_any_node() {
    let mut net = Net::cluster(3);
    net.add_job(0, "ADDJOB q b 0 REPLICATE 3 DELAY 5 RETRY 1000");
    net.run(Millis(4_000));
    assert_eq!([count(&mut net, "delayed"), count(&mut net, "waiting")], [1, 0]);
    net.run(Millis(1_500));
    assert_eq!([count(&mut net, "delayed"), count(&mut net, "waiting")], [0, 1]);
}

#[test]
fn searches_match_text_and_attributes_and_resume_in_order() {
    let mut net = cluster();
    let mut find = |text: &str| count_with(&mut net, "waiting", text);
    assert_eq!(["BODY-", "body-3", "user=u1", "u2", "user=x", "nothing"].map(&mut find), [4, 1, 1, 1, 0, 0]);
    let told = |net: &mut Net, search: &Search| -> Vec<FoundJob<'static>> {
        let mut jobs: Vec<_> = ask(net, search).into_iter().flat_map(|page| page.jobs).collect();
        jobs.sort_by_key(FoundJob::place);
        jobs
    };
    let all = told(&mut net, &search("waiting", ""));
    assert!(all.windows(2).all(|pair| pair[0].at <= pair[1].at) && all.len() == 4);
    let mut behind = search("waiting", "");
    behind.after = Some(all[1].place());
    assert_eq!(told(&mut net, &behind), all[2..]);
    behind.latest_first = true;
    assert_eq!(told(&mut net, &behind), all[..1]);
}

#[test]
fn a_search_by_id_is_answered_by_every_holder() {
    let mut net = cluster();
    let job = net.add_job(1, "ADDJOB q b 0 REPLICATE 3 RETRY 1000");
    let pages = ask(&mut net, &search("delayed", &job));
    let mut states: Vec<u8> = pages.iter().flat_map(|page| &page.jobs).map(|found| found.job.state).collect();
    states.sort_unstable();
    assert_eq!(states, [1, 1, 2], "one has it in its queue, the others hold copies");
}

/// Looks up 600 jobs of node 0 and one that does not exist at node 1, does `meanwhile`, and returns the reply and when it came.
fn look_up(before: impl FnOnce(&mut Net), meanwhile: impl FnOnce(&mut Net)) -> (String, Millis) {
    let mut net = Net::cluster(3);
    let mut ids: Vec<String> = (0..601).map(|_| net.add_job(0, "ADDJOB q b 0 REPLICATE 1")).collect();
    ids[0] = ids[0].replace(&ids[0][2..10], "00000000");
    let ids = ids.iter().map(|id| JobId::parse(id.as_bytes()).expect("an ID")).collect();
    before(&mut net);
    let (client, began) = (net.new_client(), net.now);
    net.step(1, Input::Request { client, request: Request::Queue(QueueRequest::FindQueues(ids)) });
    meanwhile(&mut net);
    (net.await_answer(1, client, Millis(5000)).expect("a reply"), net.now.since(began))
}

#[test]
fn a_lookup_finds_the_queues_of_more_jobs_than_one_round_asks_for() {
    let (reply, time) = look_up(|_| (), |_| ());
    assert!(reply == "600 found, 0 unresolved" && time < Millis(100), "{reply} after {time:?}");
}

#[test]
fn a_lookup_leaves_open_only_what_a_silent_member_may_hold() {
    let (reply, time) = look_up(|net| net.freeze(2), |_| ());
    assert!(reply == "600 found, 1 unresolved" && time < Millis(1500), "{reply} after {time:?}");
}

#[test]
fn a_lookup_does_not_wait_for_a_forgotten_node() {
    let (reply, time) = look_up(|net| net.freeze(2), |net| net.forget(1, id(3)));
    assert!(reply == "600 found, 0 unresolved" && time < Millis(100), "{reply} after {time:?}");
}

#[test]
fn a_search_of_completed_jobs_leaves_out_what_the_packages_wrote() {
    let mut net = Net::of(1);
    let id = net.add_job(0, "ADDJOB q x 0 KEEP 1h DEDUP disque-resend:q0IbMz_4hTT-81aa WINDOW 60");
    net.call_ok(0, &format!("ACKJOB {id} RESULT \"$disque.no-result too large\""));
    let matches = ["large", "IBM", "result"].map(|text| count_with(&mut net, "done", text));
    assert_eq!(matches, [1, 0, 0]);
}
