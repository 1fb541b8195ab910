//! Bytes as a file of users, and as rules of ACL SETUSER: refused with a reason, or users that their own text gives back.

use disque::acl::Users;

pub(super) fn run(data: &[u8]) {
    let mut users = Users::default();
    if users.load(data).is_err() {
        assert!(!users.are_told(), "a wrong file changes nothing");
    }
    // Arguments of a command may hold blanks, which a file cannot.
    for line in data.split(|byte| *byte == b'\n').take(16) {
        let mut words = line.split(|byte| *byte == b',');
        let before = users.rules();
        if users.set(words.next().unwrap_or_default(), words).is_err() {
            assert_eq!(users.rules(), before, "a wrong rule changes nothing");
        }
    }
    let (mut loaded, mut told) = (Users::default(), Users::default());
    loaded.load(users.file().as_bytes()).expect("what is saved can be loaded");
    told.adopt(&users.rules());
    assert!(users.iter().eq(loaded.iter()), "the file has the same users");
    assert!(users.iter().eq(told.iter()), "other nodes have the same users");
    for user in users.iter().filter(|user| user.may_read(b"a.*")) {
        assert!(user.may_read(b"a.") && user.may_read(b"a.mail"), "a pattern gives no more than its queues");
    }
}

pub(super) fn words() -> Vec<Vec<u8>> {
    let words = "user |default|\n| |,|on|off|nopass|reset|resetkeys|allkeys|>pw|<pw|~|%R~|%W~|a.|*|?|[a-z]|\\|+@all|-@admin|+getjob|#";
    words.split('|').map(Into::into).collect()
}
