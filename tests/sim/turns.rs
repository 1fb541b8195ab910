//! A healthy cluster gives busy workers what one node gives them. `DISQUE_TURNS_SEEDS=0..2000` runs other seeds.

use testkit::budget::{seeds, sized};
use testkit::simulator::turns::{Source, Supply, Workload, compare};

const MS: u64 = 1000;

/// Checks a workload, and returns the longest wait of its first source in the cluster.
fn check(workload: Workload) -> u64 {
    let comparison = compare(workload, None);
    let violations = comparison.violations();
    assert!(violations.is_empty(), "{}{}{violations:#?}", comparison.workload, comparison.table());
    assert!(comparison.cluster.waits.iter().any(|waits| waits.delivered > 0), "{}", comparison.workload);
    comparison.cluster.waits[0].longest
}

fn check_with_shared_limit(seed: u64) {
    let mut workload = Workload::draw_small(seed);
    workload.share_a_limit(&mut testkit::rng::Rng::new(seed));
    check(workload);
}

/// Returns a workload whose workers fetch from `urgent`, and from a backlog of `bulk` at their nodes.
fn beside_bulk(workers: &[usize], job_time: u64, urgent: Source) -> Workload {
    let sources = vec![urgent, Source::new("bulk", Supply::Backlog, workers)];
    Workload { sources, ..Workload::new(workers, job_time) }
}

#[test]
fn drawn_workloads_get_what_one_node_gives_them() {
    // In 17, quick workers rotate a long list of backlogs. In 94, the first fetches of a node need votes at the same time.
    for seed in seeds("DISQUE_TURNS_SEEDS", sized(5, 100)).chain([17, 94]) {
        check(Workload::draw(seed));
    }
}

#[test]
fn queues_that_share_a_limit_get_what_one_node_gives_them() {
    // In 16, the node with a fair queue's rare group has no worker. In 129 and 143, only one of two queues has `in-flight`.
    // In 80, a fetch plans hundreds of times. In 180, a node wakes while another has an earlier job. In 245, permits return unused.
    seeds("DISQUE_TURNS_SEEDS", sized(2, 100))
        .chain([16, 80, 129, 143, 180, 245])
        .for_each(check_with_shared_limit);
}

#[test]
fn a_shared_limit_goes_to_the_jobs_that_one_node_would_choose() {
    // In 15, a distant worker polls. In 96, a worker has just finished a job of its second queue. In 239, a refused request is
    // granted in part. In 338, the limit allows fewer jobs than COUNT. In 396, workers block at the coordinator, and other
    // nodes have the urgent jobs.
    [15, 96, 239, 338, 396].into_iter().for_each(check_with_shared_limit);
}

#[test]
fn refused_permits_do_not_prolong_a_fetch() {
    // In 7068, refused queues are invited again while the fetch waits for others. In 7154, 60 queues share three slots.
    [7068, 7154].into_iter().for_each(|seed| _ = check(Workload::draw(seed)));
}

#[test]
fn a_limit_changes_neither_the_order_of_a_pattern_nor_that_of_priorities() {
    // In 7024 and 7111, some queues of a pattern share a limit. In 7219, the limit holds the urgent jobs at another node.
    // In 7226, the last of those are pulled.
    [7024, 7111, 7219, 7226].into_iter().for_each(|seed| _ = check(Workload::draw(seed)));
}

#[test]
fn a_slow_worker_waits_for_the_vote_of_a_group_whose_turn_it_is() {
    // The jobs of one group are added at three nodes, each of which has a backlog without groups. One node delivers all 75.
    let delivered = compare(Workload::draw(7095), None).cluster.waits[0].delivered;
    assert!(delivered >= 55, "{delivered}");
}

#[test]
fn a_job_that_has_won_its_vote_does_not_hide_more_urgent_ones_from_other_nodes() {
    check(Workload::draw(7084));
}

#[test]
fn a_new_group_at_another_node_gets_the_next_turn_beside_a_backlog_without_groups() {
    for workers in [&[0][..], &[0, 0, 1]] {
        let rare = Source { groups: 1, ..Source::new("bulk", Supply::Trickle(500 * MS), &[2]) };
        let workload = Workload { jitter_percent: 50, ..beside_bulk(workers, 20 * MS, rare) };
        assert!(check(Workload { policies: vec!["w.bulk fair yes".to_owned()], ..workload }) < 200 * MS);
    }
}

#[test]
fn quick_pattern_workers_far_from_the_backlog_take_the_jobs_that_have_come() {
    let mut workload = Workload { nodes: 7, latency: 60 * MS, ..Workload::new(&[0, 1, 2, 3, 4, 5], 10 * MS) };
    (workload.fetch.is_pattern, workload.duration) = (true, 10_000 * MS);
    workload.sources =
        (0..200).map(|number| Source::new(&format!("c{number}"), Supply::PartOfBacklog(200), &[6])).collect();
    let cluster = compare(workload, None).cluster;
    let (delivered, moves) = (cluster.delivered(), cluster.moves);
    println!("{delivered} deliveries, {moves} moves");
    assert!(delivered >= 4300 && moves <= delivered * 3 / 2, "{delivered} deliveries, {moves} moves");
}

#[test]
fn a_permit_that_a_busy_worker_leaves_unused_does_not_count_against_a_moderate_rate() {
    // Under `rate 634/m`, workers at two nodes request permits, and take jobs of other queues before those arrive.
    check(Workload::draw_small(1079));
}

#[test]
fn a_pattern_worker_without_a_permit_does_not_keep_the_urgent_jobs_of_a_limited_queue() {
    // Under `in-flight 2`, the workers of another node hold both permits.
    check(Workload::draw_small(329));
}

#[test]
fn an_urgent_job_of_a_third_node_goes_to_the_next_worker_that_fetches() {
    for job_time in [20 * MS, 3000 * MS] {
        let urgent = Source::new("urgent", Supply::Trickle(3 * job_time), &[2]);
        let mut workload = beside_bulk(&[0, 1], job_time, urgent);
        workload.workers[1].from = job_time / 2;
        assert!(check(workload.clone()) < job_time / 2 + 15 * MS);
        workload.workers[1].until = workload.duration / 2;
        assert!(check(workload) < job_time + 15 * MS);
    }
}

#[test]
fn a_job_of_higher_priority_overtakes_the_backlogs_of_other_nodes() {
    for node in [1, 2] {
        let urgent = Source { priority: 5, ..Source::new("bulk", Supply::Trickle(15 * MS), &[node]) };
        assert!(check(beside_bulk(&[0, 0, 0, 1], 20 * MS, urgent)) < 35 * MS);
    }
}

#[test]
fn a_preferred_backlog_gets_its_share_wherever_it_is_and_however_it_is_fetched() {
    for (workers, nodes) in [(&[0][..], &[0][..]), (&[0], &[0, 1, 2]), (&[0, 1], &[1])] {
        for (groups, count) in [(0, 1), (0, 4), (1, 1), (20, 1), (20, 4)] {
            let urgent = Source { groups, ..Source::new("urgent", Supply::Backlog, nodes) };
            let mut workload = beside_bulk(workers, 50 * MS, urgent);
            workload.fetch.count = count;
            check(workload);
        }
    }
}

#[test]
fn a_limit_is_reached_although_busy_workers_at_all_nodes_compete_over_slow_links() {
    // In five seconds. With `in-flight`, each job needs a round trip of 3.75 ms for its permit.
    for (policy, jobs) in [("rate 20/s", 100), ("rate 4/s", 20), ("in-flight 1", 600)] {
        let placements = [(0, &[0][..]), (3, &[0, 1, 2]), (1, &[0]), (2, &[1])];
        for (seed, nodes) in placements.into_iter().take(sized(2, placements.len())) {
            let mut workload = beside_bulk(&[0, 1, 2], 4 * MS, Source::new("api", Supply::Backlog, nodes));
            (workload.seed, workload.latency, workload.jitter_percent) = (seed, 2500, 10);
            workload.policies = vec![format!("w.api {policy}")];
            let delivered = compare(workload, None).cluster.waits[0].delivered;
            assert!(delivered >= jobs * 9 / 10, "{policy}, jobs at {nodes:?}: {delivered}");
        }
    }
}

#[test]
fn many_queues_that_share_a_few_slots_cost_busy_workers_few_messages() {
    let nodes = [0, 1, 2];
    let mut workload = Workload { latency: 500, ..Workload::new(&nodes.repeat(4), 50 * MS) };
    for number in 0..20 {
        workload.sources.push(Source::new(&format!("c{number}"), Supply::PartOfBacklog(20), &nodes));
    }
    workload.sources.push(Source::new("low", Supply::Backlog, &nodes));
    workload.policies = vec!["shared in-flight 4".to_owned(), "w.c* limit shared".to_owned()];
    let cluster = compare(workload, None).cluster;
    assert!(cluster.messages < 30 * cluster.delivered(), "{} for {}", cluster.messages, cluster.delivered());
}

#[test]
fn many_queues_with_one_slot_each_keep_busy_workers_at_distant_nodes_busy() {
    let nodes = [0, 1, 2, 3, 4];
    let mut workload =
        Workload { nodes: 5, latency: 20 * MS / 3, ..Workload::new(&nodes.repeat(4), 100 * MS) };
    for number in 0..20 {
        workload.sources.push(Source::new(&format!("c{number}"), Supply::PartOfBacklog(20), &nodes));
    }
    workload.sources.push(Source::new("low", Supply::Backlog, &nodes));
    workload.policies = vec!["w.c* in-flight 1".to_owned()];
    let comparison = compare(workload, None);
    println!("{} jobs in ten seconds\n{}", comparison.cluster.delivered(), comparison.table());
    assert!(comparison.violations().is_empty(), "{:#?}", comparison.violations());
    // A round trip takes 10 ms on average.
    assert!(comparison.cluster.delivered() >= 1700);
}
