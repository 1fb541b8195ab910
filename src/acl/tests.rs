//! Tests of ACL rules: what they allow, and that they survive printing and parsing.

use proptest::prelude::*;

use super::*;
use crate::command::{COMMANDS, lookup};

const REQUIREPASS: Option<&[u8]> = None;

fn users(name: &str, rules: &str) -> Users {
    let mut users = Users::default();
    users.set(name.as_bytes(), rules.split(' ').map(str::as_bytes)).expect("the rules are good");
    users
}

/// Returns whether a user with these rules has this right on the queue.
fn may(rules: &str, queue: &str, right: Right) -> bool {
    let users = users("ann", rules);
    users.get(b"ann").expect("it was made").may(Need::Queue(queue.as_bytes(), right), |_| None).is_ok()
}

#[test]
fn a_queue_permission_covers_only_matching_queues() {
    use Right::{Both, Read, Write};
    assert!(may("~tenant1.*", "tenant1.mail", Both) && !may("~tenant1.*", "tenant2.mail", Read));
    assert!(!may("~tenant1.*", "Tenant1.mail", Read), "letters count as they are");
    assert!(
        may("%R~in %W~out", "in", Read)
            && !may("%R~in %W~out", "in", Write)
            && !may("%R~in %W~out", "out", Read)
    );
    assert!(may("%R~q* %W~q", "q", Both) && !may("%R~q* %W~q", "q1", Both));
    // A name that ends with a star stands for all queues with that prefix.
    assert!(
        may("~a.*", "a.*", Both)
            && may("~a.*", "a.b.*", Both)
            && !may("~a.*", "a*", Read)
            && !may("~a.*", "*", Read)
    );
    assert!(!may("~a.?", "a.*", Read) && !may("~?.*", "a.*", Read) && !may("~a.b", "a.b*", Read));
}

#[test]
fn a_new_user_may_do_nothing_and_the_default_user_everything() {
    let mut users = Users::default();
    assert!(!users.are_told() && users.is_open(REQUIREPASS) && users.default_user().is_unrestricted());
    users.set(b"ann", std::iter::empty()).expect("no rule is wrong");
    assert!(users.are_told());
    let ann = users.get(b"ann").expect("it was made");
    assert!(COMMANDS.iter().all(|spec| ann.may_run_form(Form::main(spec)).is_err()));
    assert!(users.verify(b"ann", b"", REQUIREPASS).is_none(), "it is off");
}

#[test]
fn passwords_are_verified_and_stored_as_hashes() {
    let users = users("ann", "on >one >two");
    let right = |name: &[u8], password: &[u8]| users.verify(name, password, Some(b"all")).is_some();
    assert!(right(b"ann", b"one") && right(b"ann", b"two") && right(b"default", b"all"));
    assert!(
        !right(b"ann", b"all") && !right(b"ann", b"") && !right(b"bob", b"one") && !right(b"default", b"one")
    );
    assert!(!users.file().contains("one") && users.file().contains("#"));
}

#[test]
fn each_command_has_one_main_category_and_workers_need_no_admin_permission() {
    let is_in = |name: &str, category: &str| {
        commands_of(category.as_bytes()).expect("it is one").any(|spec| spec.name == name)
    };
    for (name, category) in [
        ("addjob", "produce"),
        ("getjob", "consume"),
        ("ackjob", "consume"),
        ("nack", "consume"),
        ("working", "consume"),
        ("fastack", "consume"),
        ("show", "inspect"),
        ("qlen", "inspect"),
        ("qpurge", "admin"),
        ("config", "admin"),
        ("auth", "connection"),
        ("exec", "transaction"),
    ] {
        assert!(is_in(name, category), "{name} {category}");
    }
    for spec in &COMMANDS {
        let purposes = ["produce", "consume", "inspect", "admin", "connection", "transaction"];
        let count = purposes.iter().filter(|category| is_in(spec.name, category)).count();
        // `DECLARED` says why LIMIT has none.
        assert_eq!(count, usize::from(spec.name != "limit"), "{}", spec.name);
    }
}

#[test]
fn wrong_rules_change_nothing_and_do_not_show_passwords() {
    let mut users = users("ann", "on >secret +@produce ~a");
    let before = users.file();
    for rule in ["+nosuch", "+@nosuch", "%X~a", "%a", "#12", "<other", "what", "+config|nosuch", ""] {
        let error = users.set(b"ann", [b"off".as_slice(), rule.as_bytes()].into_iter()).expect_err(rule);
        assert!(error.contains("ACL SETUSER modifier"), "{error}");
    }
    assert_eq!(users.file(), before);
    assert!(users.load(b"user ann on\nusr bob on").is_err() && users.file() == before);
}

fn rule() -> impl Strategy<Value = String> {
    let names = prop::sample::select(Form::all().map(|form| form.name).collect::<Vec<_>>());
    let categories = prop::sample::select(CATEGORIES.to_vec());
    prop_oneof![
        prop_oneof![
            "on",
            "off",
            "nopass",
            "resetpass",
            "allkeys",
            "resetkeys",
            "allcommands",
            "nocommands",
            "reset"
        ],
        ">[a-z]{1,9}",
        "~[a-z.*?]{1,9}",
        "%(R|W|RW)~[a-z.*]{1,9}",
        ("[+-]", names).prop_map(|(sign, name)| sign + name),
        ("[+-]@", categories).prop_map(|(sign, name)| sign + name),
    ]
}

proptest! {
    #[test]
    fn users_round_trip_through_the_acl_file_and_stored_rules(
        ann in prop::collection::vec(rule(), 0..12), default in prop::collection::vec(rule(), 0..6),
    ) {
        let mut users = Users::default();
        for (name, rules) in [(b"ann".as_slice(), &ann), (b"default", &default)] {
            users.set(name, rules.iter().map(String::as_bytes)).expect("the rules are good");
        }
        let mut again = Users::default();
        again.load(users.file().as_bytes()).expect("what is written loads");
        prop_assert_eq!(again.file(), users.file());
        prop_assert!(again.iter().eq(users.iter()));
        again.adopt(&users.rules());
        prop_assert!(again.iter().eq(users.iter()), "the stored rules say the same");
    }

    #[test]
    fn any_bytes_are_rules_or_are_refused(name: Vec<u8>, rules: Vec<Vec<u8>>, file: Vec<u8>) {
        let mut users = Users::default();
        let _ = users.set(&name, rules.iter().map(Vec::as_slice));
        let _ = users.load(&file);
        prop_assert!(users.get(b"default").is_some());
    }
}

#[test]
fn commands_with_short_names_are_found() {
    assert_eq!(lookup(b"ACL").map(|spec| spec.name), Some("acl"));
    assert!(lookup(b"abc").is_none() && lookup(b"").is_none());
}

#[test]
fn stored_rules_keep_their_spelling() {
    let own_forms = "+acl|whoami +acl|cat +acl|genpass +acl|help";
    for (rules, start) in [("+qconf|get", "on -@all +qconfXget"), (own_forms, "on -@all +acl -aclX -aclX")] {
        let stored = users("ann", &format!("on {rules}")).get(b"ann").expect("it was made").stored_rules();
        assert!(stored.starts_with(start), "{stored}");
    }
}

#[test]
fn a_file_names_a_trailing_comment_and_a_variable() {
    let load = |line: &str| Users::default().load_with_warnings(line.as_bytes());
    for line in ["user ann on >x +@all # the admin", "user ann on >x #admin"] {
        assert!(
            load(line).unwrap_err().starts_with("line 1: put the # comment on a line of its own"),
            "{line}"
        );
    }
    assert!(load(&format!("user ann #{}", "0".repeat(63))).unwrap_err().contains("64 lower-case"));
    assert!(load("user ann on >${PASSWORD}").unwrap_err().contains("names a variable"));
}
