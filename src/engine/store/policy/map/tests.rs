//! Tests of the policy map.

use super::*;

fn set(map: &mut PolicyMap, name: &str, field: &str, value: Option<&str>) {
    let stamp = Some(map.next_stamp(UnixMillis(1), NodeId::from_bytes([1; 20])));
    let value = value.map(|value| value.as_bytes().into());
    assert!(map.insert(&PolicyRow {
        queue: name.as_bytes().into(),
        field: field.as_bytes().into(),
        value,
        stamp
    }));
}

#[test]
fn a_policy_is_resolved_once_until_it_changes() {
    let mut map = PolicyMap::new(&[]);
    set(&mut map, "news.a", "bind/q", Some("kind = a"));
    let first = map.policy_of(b"news.a");
    set(&mut map, "other*", "retry", Some("5s"));
    assert!(std::ptr::eq(&*first, &*map.policy_of(b"news.a")));
    set(&mut map, "news*", "max-length", Some("5"));
    assert_eq!((map.policy_of(b"news.a").max_length, map.policy_of(b"news.a").is_topic()), (5, true));
    set(&mut map, "news.a", "bind/q", None);
    assert!(std::ptr::eq(&*map.policy_of(b"news.a"), &*map.policy_of(b"news.b")));
    assert_eq!((map.bound_queues().count(), map.first_binding(b"news.a")), (0, None));
}

#[test]
fn a_bound_queue_changes_only_three_times_while_many_topics_are_paused_and_resumed() {
    let topics = Vec::from_iter((100..200).map(|number| format!("news.{number}")));
    for bound in [&["news.*".to_owned()][..], &topics] {
        let mut map = PolicyMap::new(&[]);
        bound.iter().for_each(|name| set(&mut map, name, "bind/q", Some("")));
        let mut changes = 0;
        for (state, topic) in
            [Some("out"), None].into_iter().flat_map(|state| topics.iter().map(move |it| (state, it)))
        {
            set(&mut map, topic, "pause", state);
            changes += map.take_relinked_queues().len();
            assert_eq!(map.policy_of(b"q").pause.output, state.is_some() || topic != "news.199");
        }
        assert_eq!(changes, 3);
    }
}

#[test]
fn a_job_is_tested_only_against_the_purges_that_came_after_it() {
    let mut map = PolicyMap::new(&[]);
    for time in 1..=500 {
        let name = if time % 2 == 0 { "q" } else { "*" };
        set(&mut map, name, &format!("purged-until where n = {time}"), Some(&format!("{time}000")));
    }
    let tests = |created: u64| {
        let count = std::cell::Cell::new(0);
        map.policy_of(b"q").has_purged(crate::types::Ctime::at(UnixMillis(created)), |_| {
            count.replace(count.get() + 1) > 500
        });
        count.get()
    };
    assert_eq!([tests(500_001), tests(497_500), tests(1)], [0, 3, 500]);
}

#[test]
fn nodes_agree_on_one_of_two_values_with_the_same_stamp() {
    let stamp = Some(Stamp { clock: HybridClock(1), node: NodeId::from_bytes([1; 20]) });
    let row = |value: &[u8]| PolicyRow {
        queue: (*b"q").into(),
        field: (*b"retry").into(),
        value: Some(value.into()),
        stamp,
    };
    let (one, other) = (PolicyMap::new(&[row(b"1s"), row(b"2s")]), PolicyMap::new(&[row(b"2s"), row(b"1s")]));
    assert_eq!(one.digests(), other.digests());
}
