//! Batches whose members split again, on five nodes: waiting, counting, cancelling, and cycles.

use disque::types::Millis;

use crate::jobs::after::after;
use crate::net::{Net, NodeNumber};
use crate::support::{assert_error, cluster, each, field, pairs, values};

const PAGES: usize = 4;

/// An archive of three documents.
struct Import {
    net: Net,
    options: String,
    documents: Vec<String>,
    report: String,
}

impl Import {
    fn new(replicas: usize) -> Import {
        let (mut net, options) = (cluster(5), format!("REPLICATE {replicas}"));
        let documents = values(&net.call_ok(1, &format!("ADDJOBS document 1000 {options} BODIES a b c")));
        let add = format!("ADDJOB report x 1000 KEEP 1h {options} {} IFSUCCEEDED", after(&documents));
        Import { report: net.add_job(0, &add), net, options, documents }
    }

    fn add_pages(&mut self, place: NodeNumber) -> Vec<String> {
        let add = format!("ADDJOBS page 1000 {} BODIES{}", self.options, " x".repeat(PAGES));
        values(&self.net.call_ok(place, &add))
    }

    /// Ends a document with a callback over new pages, and returns the pages and that callback.
    fn split(&mut self, document: usize) -> (Vec<String>, String) {
        let (place, pages) = (document + 2, self.add_pages(document + 1));
        let (id, options) = (&self.documents[document], &self.options);
        let chain = format!("ACKJOB {id} THEN ADDJOB merge x 1000 {options} {} IFSUCCEEDED", after(&pages));
        let merge = self.net.add_job(place, &chain);
        self.net.run(Millis(20));
        (pages, merge)
    }

    fn send(&mut self, command: &str, ids: &[String]) {
        let place = self.net.living()[0];
        self.net.call_ok(place, &format!("{command} {}", ids.join(" ")));
        self.net.run(Millis(100));
    }

    /// Asserts the counts of open, succeeded, failed, cancelled and unknown jobs at every node.
    #[track_caller]
    fn assert_counts(&mut self, members: [usize; 5], descendants: [usize; 5]) {
        for place in self.net.living() {
            let reply =
                self.net.call_within(place, &format!("SHOW {} GLOBAL BRIEF", self.report), Millis(2100));
            let counts = ["members", "descendants"].map(|level| {
                ["open", "succeeded", "failed", "cancelled", "unknown"]
                    .map(|state| field(&reply, &format!("{level}-{state}")).and_then(|it| it.parse().ok()))
            });
            assert_eq!(counts, [members.map(Some), descendants.map(Some)], "at {place}: {reply}");
        }
    }
}

#[test]
fn the_counts_cover_all_levels_at_every_node_and_stay_after_the_end() {
    each([1, 3], |replicas| {
        let mut import = Import::new(replicas);
        import.assert_counts([3, 0, 0, 0, 0], [3, 0, 0, 0, 0]);
        let parts = [0, 1, 2].map(|document| import.split(document));
        import.send("ACKJOB", &parts[0].0);
        import.send("ACKJOB", &parts[1].0[..1]);
        import.assert_counts([3, 0, 0, 0, 0], [10, 5, 0, 0, 0]);
        import.send("ACKJOB", std::slice::from_ref(&parts[0].1));
        import.assert_counts([2, 1, 0, 0, 0], [9, 6, 0, 0, 0]);
        for (pages, merge) in &parts[1..] {
            import.send("ACKJOB", pages);
            assert!(import.net.waiting("report").is_empty());
            import.send("ACKJOB", std::slice::from_ref(merge));
        }
        let report = import.net.only_job("report").id;
        import.send("ACKJOB", &[report]);
        import.net.skip_seconds(1800);
        import.assert_counts([0, 3, 0, 0, 0], [0, 15, 0, 0, 0]);
    });
}

#[test]
fn the_counts_and_the_wait_outlast_a_kill_and_a_restart_of_all_other_nodes() {
    each(0..5, |victim| {
        let mut import = Import::new(3);
        let parts = [0, 1, 2].map(|document| import.split(document));
        import.send("ACKJOB", &parts[0].0);
        import.send("ACKJOB", std::slice::from_ref(&parts[0].1));
        import.send("ACKJOB", &parts[1].0[..2]);
        import.net.kill(victim);
        import.net.run(Millis(40_000));
        import.net.skip_seconds(7200);
        import.net.living().into_iter().for_each(|place| _ = import.net.reboot(place));
        import.net.run(Millis(40_000));
        import.assert_counts([2, 1, 0, 0, 0], [8, 7, 0, 0, 0]);
        for (pages, merge) in &parts[1..] {
            import.send("ACKJOB", pages);
            assert!(import.net.waiting("report").is_empty());
            import.send("ACKJOB", std::slice::from_ref(merge));
        }
        assert_eq!(import.net.bodies("report"), ["x"]);
    });
}

#[test]
fn a_callback_waits_for_the_members_of_an_inner_one_that_has_ended_early() {
    each(pairs(&[1, 3], &["CANCEL $", "ENQUEUE $;ACKJOB $"]), |(replicas, commands)| {
        let mut net = cluster(5);
        let mut add = |place, job: &str| net.add_job(place, &format!("ADDJOB {job} REPLICATE {replicas}"));
        let page = add(1, "page x 1000");
        let inner = add(2, &format!("merge x 1000 AFTER 1 {page}"));
        add(3, &format!("report x 1000 AFTER 1 {inner}"));
        net.run(Millis(100));
        commands.split(';').for_each(|command| _ = net.call_ok(2, &command.replace('$', &inner)));
        net.run(Millis(120_000));
        assert!(net.waiting("report").is_empty());
        net.call_ok(1, &format!("ACKJOB {page}"));
        net.run(Millis(100));
        assert_eq!(net.bodies("report"), ["x"]);
    });
}

#[test]
fn a_failed_page_fails_both_callbacks_and_a_redrive_in_any_order_resumes_them() {
    each([["page", "merge", "report"], ["report", "merge", "page"], ["merge", "report", "page"]], |order| {
        let mut import = Import::new(3);
        let (pages, _) = import.split(0);
        import.send("ACKJOB", &[&pages[1..], &import.documents[1..]].concat());
        import.net.call_ok(1, &format!("NACK {} DEAD", pages[0]));
        import.net.run(Millis(200));
        import.assert_counts([0, 2, 1, 0, 0], [0, 5, 2, 0, 0]);
        let letter = import.net.only_job("merge.dead");
        let shown = import.net.call(letter.place, &format!("SHOW {}", letter.id));
        assert!(
            shown.contains("member-failed") && shown.contains(&format!("the member {} of page", pages[0]))
        );
        import.net.skip_seconds(3 * 86_400);
        for queue in order {
            assert_eq!(import.net.call_ok(4, &format!("ENQUEUE IN {queue} STATE dead")), ":1");
            import.net.run(Millis(1000));
        }
        for queue in ["page", "merge", "report"] {
            assert!(queue == "report" || import.net.waiting("report").is_empty());
            assert_eq!(import.net.work_for(1, queue, "ACKJOB %").len(), 1, "{queue}");
        }
    });
}

#[test]
fn a_cancel_ends_all_levels_and_the_parts_of_a_member_that_was_splitting() {
    each(pairs(&[1, 3], &[0, 1, 2, 3, 4]), |(replicas, place)| {
        let mut import = Import::new(replicas);
        let parts = [0, 1].map(|document| import.split(document));
        import.send("ACKJOB", &parts[0].0[..3]);
        let splitter = import.net.fetch(3, "FROM document").id;
        let workers = ["merge", "report"].map(|queue| import.net.send(2, &format!("GETJOB FROM {queue}")));
        let cancel = format!("CANCEL BATCH {}", import.report);
        assert_eq!(import.net.call_within(place, &cancel, Millis(1000)), ":9");
        let late = import.add_pages(3);
        import.net.call(3, &format!("ACKJOB {splitter} THEN ADDJOB merge x 1000 {}", after(&late)));
        import.net.run(Millis(5000));
        assert_eq!(
            (import.net.jobs(), workers.map(|worker| import.net.answer(2, worker))),
            (0, [None, None])
        );
        import.assert_counts([0, 0, 0, 3, 0], [0, 3, 0, 8, 0]);
    });
}

#[test]
fn a_repeat_with_a_member_more_is_refused_at_any_node() {
    each(0..5, |place| {
        let mut net = cluster(5);
        let files = values(&net.call_ok(1, "ADDJOBS file 1000 BODIES a b c"));
        let add = |count| format!("ADDJOB report x 1000 REPLICATE 1 DEDUP march {}", after(&files[..count]));
        let report = net.add_job(0, &add(2));
        assert_error(&net.call_within(place, &add(3), Millis(1000)), "ERR");
        assert_eq!([1, 2].map(|count| net.add_job(place, &add(count))), [report.clone(), report]);
    });
}

#[test]
fn a_cycle_is_refused_or_ends_in_a_dead_letter() {
    each(pairs(&[0, 1, 2], &[0, 1, 2]), |(waits_at, chains_at)| {
        let mut net = cluster(3);
        let member = net.add_job(0, "ADDJOB m x 1000 REPLICATE 1");
        let callback = net.add_job(waits_at, &format!("ADDJOB q callback 1000 REPLICATE 1 AFTER 1 {member}"));
        let chain = format!("ACKJOB {member} THEN ADDJOB q successor 1000 REPLICATE 1 AFTER 1 {callback}");
        if net.call_within(chains_at, &chain, Millis(1000)).starts_with("-ERR The successor would wait") {
            net.call_ok(0, &format!("ACKJOB {member}"));
        }
        net.run(Millis(1000));
        net.work_for(2, "q", "ACKJOB %");
        assert_eq!(net.field_of(0, "QSTAT q GLOBAL", "delayed").unwrap_or("0".into()), "0");
        for letter in net.waiting("q.dead") {
            assert!(net.call(letter.place, &format!("SHOW {}", letter.id)).contains("cycle"));
        }
    });
}

#[test]
fn two_successors_that_wait_for_each_other_through_an_ended_callback_do_not_stall() {
    let mut net = cluster(3);
    let members = values(&net.call_ok(0, "ADDJOBS m 1000 BODIES a b"));
    let inner = net.add_job(0, &format!("ADDJOB inner x 1000 KEEP 1h {}", after(&members)));
    net.call_ok(0, &format!("CANCEL {inner}"));
    members
        .iter()
        .for_each(|id| _ = net.add_job(1, &format!("ACKJOB {id} THEN ADDJOB q x 1000 AFTER 1 {inner}")));
    net.work_for(2, "q", "ACKJOB %");
    assert_eq!(net.field_of(0, "QSTAT q GLOBAL", "delayed").unwrap_or("0".into()), "0");
}

#[test]
fn a_callback_whose_descendant_stands_behind_it_in_its_group_is_a_dead_letter() {
    let cases =
        [(1, "q", "g", true), (0, "q", "g", false), (1, "q", "other", false), (1, "other", "g", false)];
    each(pairs(&cases, &[false, true]), |((in_flight, queue, group, is_cycle), is_nested)| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("QCONF SET q group-in-flight {in_flight}"));
        let first = net.add_job(0, "ADDJOB q first 1000 GROUP g");
        let inner = net.add_job(2, &format!("ADDJOB inner x 1000 AFTER 1 {first}"));
        net.add_job(
            1,
            &format!("ADDJOB q callback 1000 GROUP g AFTER 1 {}", if is_nested { &inner } else { &first }),
        );
        net.add_job(2, &format!("ACKJOB {first} THEN ADDJOB {queue} next 1000 GROUP {group}"));
        net.run(Millis(1000));
        assert_eq!(net.bodies("q.dead").len(), usize::from(is_cycle));
        assert_eq!(net.fetch_anywhere(queue).map(|job| job.body).as_deref(), Some("next"));
    });
}

#[test]
fn a_waiting_callback_takes_nothing_from_its_limit() {
    let mut net = cluster(3);
    net.call_ok(0, "QCONF SET q rate 1/h");
    let member = net.add_job(0, "ADDJOB m x 1000");
    net.add_job(1, &format!("ADDJOB q x 1000 GROUP g COST 500 AFTER 1 {member}"));
    let worker = net.send(2, "GETJOB FROM q");
    assert_eq!(net.await_answer(2, worker, Millis(60_000)), None);
    net.call_ok(0, &format!("ACKJOB {member}"));
    assert!(net.await_answer(2, worker, Millis(200)).is_some());
}
