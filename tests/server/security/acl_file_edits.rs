//! Edits of `aclfile` at a start: a new edit is applied, and one that the cluster has overruled since is not.

use std::fs;
use std::time::Duration;

use disque::resp::Value;

use crate::budget::is_full;
use crate::clusters::{join, wait_until_joined};
use crate::security::acl::{OPEN_DEFAULT, all_text};
use crate::support::{Scratch, Server, free_port};
use crate::tools::{launch, launch_at, let_pass, run_to_end, signal, wait_until, words};

const OTHER: &str = "user other on >other ~q +@all\n";
const LEAKED: &str = "user mailer on >leaked ~q +@all\n";
/// The server treats a file and a command that are closer in time than this as simultaneous.
const FILE_TIME_RESOLUTION: Duration = Duration::from_millis(25);

/// A node that can be stopped and started again at the same address.
struct Node {
    dir: Scratch,
    port: u16,
    server: Option<Server>,
}

fn arguments(port: &str) -> Vec<String> {
    let files = "--aclfile users.acl --audit-log audit.log --logfile log";
    words(&format!("--port {port} --bind 127.0.0.1 --cluster-secret 0123456789abcdef {files}"))
}

impl Node {
    fn new() -> Node {
        let dir = Scratch::new();
        fs::write(dir.path().join("users.acl"), format!("{OPEN_DEFAULT}{OTHER}")).unwrap();
        let server = launch(dir.path(), arguments);
        Node { dir, port: server.port, server: Some(server) }
    }

    fn server(&self) -> &Server {
        self.server.as_ref().expect("it runs")
    }

    fn restart(&mut self) {
        self.server = None;
        let arguments = arguments(&self.port.to_string());
        self.server = Some(launch_at(self.port, self.dir.path(), &arguments, b"").unwrap());
    }

    fn write_users(&self, lines: &str) {
        fs::write(self.dir.path().join("users.acl"), format!("{OPEN_DEFAULT}{OTHER}{lines}")).unwrap();
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.path().join(file)).unwrap()
    }

    fn run(&self, command: &str) -> String {
        let reply = self.server().connect().run(command);
        assert!(!matches!(reply, Value::Error(_)), "{command}: {}", all_text(&reply));
        all_text(&reply)
    }

    fn mailer(&self) -> String {
        self.run("ACL GETUSER mailer")
    }
}

fn pair() -> [Node; 2] {
    let nodes = [Node::new(), Node::new()];
    join(nodes.iter().map(Node::server));
    nodes
}

/// Waits until both nodes have stored the same user `mailer`, and returns it.
fn agreed(nodes: &[Node; 2]) -> String {
    wait_until_joined(nodes.iter().map(Node::server));
    wait_until("the nodes agree", || nodes[0].mailer() == nodes[1].mailer());
    nodes.iter().for_each(|node| _ = node.run("CLUSTER SAVECONFIG"));
    nodes[0].mailer()
}

/// The ways in which the first node takes the leaked password from its file.
const GRANTS: [fn(&mut Node); 2] = [|node| _ = node.run("ACL LOAD"), Node::restart];

/// The ways to change the user at the first node afterwards.
const REVOCATIONS: [fn(&mut Node); 6] = [
    |node| _ = node.run("ACL SETUSER mailer resetpass >fresh"),
    |node| _ = node.run("ACL SETUSER mailer off"),
    |node| _ = node.run("ACL SETUSER mailer resetkeys ~less"),
    |node| _ = node.run("ACL DELUSER mailer"),
    |node| {
        node.write_users("user mailer on >fresh ~q +@all");
        node.run("ACL LOAD");
    },
    |node| {
        node.write_users("");
        node.restart();
    },
];

/// What happens to the second node, whose file keeps the leaked password.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Restart {
    Kill,
    Shutdown,
    /// SIGHUP, which `systemctl reload` sends.
    Reload,
    /// It starts with a new copy of the same file, as a pod does.
    NewCopy,
    /// Its file gets the line only after the revocation.
    LateFile,
    /// It is down during the revocation, and starts with a new copy of its file.
    MissesRevocation,
    /// It is down during both changes, and starts with a new copy of its file.
    MissesBoth,
}

fn a_revocation_outlasts(restart: Restart) {
    for (row, revoke) in REVOCATIONS.into_iter().enumerate() {
        for (column, grant) in GRANTS.into_iter().enumerate() {
            // A quick run tries each revocation after one of the grants.
            if !is_full() && column != row % GRANTS.len() {
                continue;
            }
            let mut nodes = pair();
            nodes[0].write_users(LEAKED);
            nodes[1].write_users(if restart == Restart::LateFile { "" } else { LEAKED });
            nodes[1].server.take_if(|_| restart == Restart::MissesBoth);
            grant(&mut nodes[0]);
            let leaked = if nodes[1].server.is_some() { agreed(&nodes) } else { nodes[0].mailer() };
            nodes[1].server.take_if(|_| restart == Restart::MissesRevocation);
            revoke(&mut nodes[0]);
            let revoked = if nodes[1].server.is_some() { agreed(&nodes) } else { nodes[0].mailer() };
            assert_ne!(revoked, leaked);
            match restart {
                Restart::Kill => {}
                Restart::Reload => signal(nodes[1].server(), "HUP"),
                Restart::Shutdown => {
                    nodes[1].server().connect().send(&["SHUTDOWN"]);
                    nodes[1].server.as_mut().map(Server::wait);
                }
                _ => nodes[1].write_users(LEAKED),
            }
            // The second start finds what the first has stored.
            for _ in 0..2 {
                assert!(restart != Restart::Reload || agreed(&nodes) == revoked);
                nodes[1].restart();
                assert_eq!(agreed(&nodes), revoked, "{restart:?}, revocation {row}, grant {column}");
            }
        }
    }
}

#[test]
fn a_revocation_outlasts_the_restart_of_another_node() {
    [Restart::Kill, Restart::Shutdown, Restart::Reload].into_iter().for_each(a_revocation_outlasts);
}

#[test]
fn a_revocation_outlasts_a_new_copy_of_the_outdated_file() {
    [Restart::NewCopy, Restart::LateFile].into_iter().for_each(a_revocation_outlasts);
}

#[test]
fn a_revocation_outlasts_the_start_of_a_node_that_has_missed_it() {
    [Restart::MissesRevocation, Restart::MissesBoth].into_iter().for_each(a_revocation_outlasts);
}

/// The line's rules, the command that revokes a right, and a login that must then fail to fetch from `q`.
const REVOKED_RIGHTS: [(&str, &str, &str); 7] = [
    ("on >leaked ~q +@all", "SETUSER mailer resetpass >fresh", "leaked"),
    ("on >leaked >second ~q +@all", "SETUSER mailer <leaked", "leaked"),
    ("on nopass ~q +@all", "SETUSER mailer >fresh", "any"),
    ("on >leaked ~q +@all", "SETUSER mailer -getjob", "leaked"),
    ("on >leaked ~q +@all", "SETUSER mailer resetkeys ~less", "leaked"),
    ("on >leaked ~q +@all", "SETUSER mailer off", "leaked"),
    ("on >leaked ~q +@all", "DELUSER mailer", "leaked"),
];

#[test]
fn an_unrelated_edit_returns_no_revoked_right() {
    for (rules, revocation, password) in REVOKED_RIGHTS {
        // The first node has read the line. The second has the user only from the first.
        for (at, apply) in [0, 1].into_iter().flat_map(|at| GRANTS.map(|apply| (at, apply))) {
            let mut nodes = pair();
            nodes.iter().for_each(|node| node.write_users(&format!("user mailer {rules}")));
            nodes[0].run("ACL LOAD");
            agreed(&nodes);
            nodes[0].run(&format!("ACL {revocation}"));
            agreed(&nodes);
            let_pass(FILE_TIME_RESOLUTION);
            nodes[at].write_users(&format!("user mailer {rules} ~more"));
            apply(&mut nodes[at]);
            let (user, row) = (agreed(&nodes), format!("{revocation}, at node {at}"));
            assert!(!fetches_with(&nodes[0], password), "{row}: {user}");
            assert_eq!(user.contains("~more"), !revocation.starts_with("DELUSER"), "{row}: {user}");
            assert_eq!(fetches_with(&nodes[0], "fresh"), revocation.ends_with("fresh"), "{row}: {user}");
        }
    }
}

#[test]
fn an_edit_keeps_what_commands_have_granted_and_a_load_of_an_unedited_file_undoes_them() {
    let mut node = Node::new();
    node.write_users(LEAKED);
    node.restart();
    node.run("ACL SETUSER mailer resetpass >fresh ~more");
    let_pass(FILE_TIME_RESOLUTION);
    node.write_users("user mailer on >leaked ~q +@all -ping");
    node.restart();
    assert!(fetches_with(&node, "fresh") && !fetches_as_mailer(&node));
    assert!(node.mailer().contains("+@all -ping keys ~q ~more"), "{}", node.mailer());
    node.run("ACL LOAD");
    assert!(fetches_as_mailer(&node) && !node.mailer().contains("~more"));
}

#[test]
fn an_unrelated_edit_does_not_reopen_the_default_user() {
    for is_restart in [true, false] {
        let mut node = Node::new();
        let mut operator = node.server().connect();
        assert_eq!(operator.run("ACL SETUSER default >fresh"), Value::ok());
        let_pass(FILE_TIME_RESOLUTION);
        fs::write(node.dir.path().join("users.acl"), format!("{} -time\n", OPEN_DEFAULT.trim_end())).unwrap();
        if is_restart {
            node.restart();
        } else {
            operator.run("AUTH fresh");
            assert_eq!(operator.run("ACL LOAD"), Value::ok());
        }
        let mut client = node.server().connect();
        assert!(all_text(&client.run("QLEN q")).starts_with("NOAUTH"));
        assert_eq!(client.run("AUTH fresh"), Value::ok());
        assert!(all_text(&client.run("TIME")).starts_with("NOPERM"));
    }
}

/// This is also what protects the first start after an upgrade, since earlier releases stored no replaced rules.
#[test]
fn a_command_overrules_an_earlier_edit_that_was_never_loaded() {
    let mut node = Node::new();
    node.write_users(LEAKED);
    let_pass(FILE_TIME_RESOLUTION);
    node.run("ACL SETUSER mailer on >fresh");
    let fresh = node.mailer();
    node.restart();
    assert_eq!(node.mailer(), fresh);
    assert!(node.read("log").contains("an edit of aclfile is not applied"));
}

#[test]
fn a_command_that_grants_a_queue_does_not_cancel_a_revocation_in_the_file() {
    for lines in ["user mailer on >fresh ~q +@all", "user mailer off >leaked ~q +@all", ""] {
        let mut node = Node::new();
        node.write_users(LEAKED);
        node.restart();
        node.write_users(lines);
        let_pass(FILE_TIME_RESOLUTION);
        node.run("ACL SETUSER mailer ~more");
        node.restart();
        assert_ne!(node.server().connect().run("AUTH mailer leaked"), Value::ok(), "{lines}");
        assert_eq!(node.mailer().contains("more"), !lines.is_empty(), "{lines}");
    }
}

/// Commands that take a right and return it, and the line that takes it for good.
const REPEATED_REVOCATIONS: [([&str; 2], &str); 5] = [
    (["SETUSER mailer off", "SETUSER mailer on"], "user mailer off >leaked ~q +@all"),
    (["SETUSER mailer <leaked", "SETUSER mailer >leaked"], "user mailer on ~q +@all"),
    (["SETUSER mailer resetkeys %W~q", "SETUSER mailer resetkeys ~q"], "user mailer on >leaked %W~q +@all"),
    (["SETUSER mailer -getjob", "SETUSER mailer +@all"], "user mailer on >leaked ~q +@all -getjob"),
    (["DELUSER mailer", "SETUSER mailer on >leaked ~q +@all"], ""),
];

fn fetches_as_mailer(node: &Node) -> bool {
    fetches_with(node, "leaked")
}

fn fetches_with(node: &Node, password: &str) -> bool {
    let mut connection = node.server().connect();
    connection.run(&format!("AUTH mailer {password}")) == Value::ok()
        && connection.run("GETJOB NOHANG FROM q") == Value::NullArray
}

#[test]
fn an_edit_takes_away_a_right_that_commands_have_taken_and_returned() {
    for (commands, line) in REPEATED_REVOCATIONS {
        for has_later_command in [false, true] {
            let mut nodes = pair();
            for at in 0..2 {
                nodes[at].write_users(LEAKED);
                nodes[at].restart();
                agreed(&nodes);
            }
            for command in commands {
                nodes[0].run(&format!("ACL {command}"));
                agreed(&nodes);
            }
            assert!(fetches_as_mailer(&nodes[0]));
            nodes.iter().for_each(|node| node.write_users(line));
            if has_later_command {
                let_pass(FILE_TIME_RESOLUTION);
                nodes[0].run("ACL SETUSER mailer ~more");
            }
            for at in 0..2 {
                agreed(&nodes);
                nodes[at].restart();
            }
            agreed(&nodes);
            assert!(!fetches_as_mailer(&nodes[0]), "{commands:?}, later command: {has_later_command}");
        }
    }
}

#[test]
fn an_edit_takes_away_a_right_that_only_commands_gave() {
    for (commands, line) in REPEATED_REVOCATIONS.into_iter().filter(|(_, line)| !line.is_empty()) {
        let mut node = Node::new();
        node.run("ACL SETUSER mailer on >leaked ~q +@all");
        commands.iter().for_each(|command| _ = node.run(&format!("ACL {command}")));
        node.write_users(line);
        node.restart();
        assert!(!fetches_as_mailer(&node), "{line}");
    }
}

#[test]
fn an_edit_takes_away_a_right_although_its_node_has_missed_a_change() {
    for (_, line) in REPEATED_REVOCATIONS {
        let mut nodes = pair();
        nodes[1].write_users(LEAKED);
        nodes[1].restart();
        agreed(&nodes);
        nodes[1].server = None;
        nodes[1].write_users(line);
        let_pass(FILE_TIME_RESOLUTION);
        nodes[0].run("ACL SETUSER mailer ~more");
        nodes[1].restart();
        wait_until(line, || !fetches_as_mailer(&nodes[0]));
        assert_eq!(agreed(&nodes).contains("more"), !line.is_empty(), "{line}");
    }
}

#[test]
fn a_command_can_undo_an_edit_that_another_node_has_loaded() {
    let undone =
        [("user mailer off >leaked ~q +@all", "on"), ("user mailer on >fresh ~q +@all", "resetpass >leaked")];
    for (line, undo) in undone {
        let mut nodes = pair();
        nodes[1].write_users(LEAKED);
        nodes[1].restart();
        agreed(&nodes);
        nodes.iter().for_each(|node| node.write_users(line));
        nodes[0].run("ACL LOAD");
        agreed(&nodes);
        let_pass(FILE_TIME_RESOLUTION);
        nodes[0].run(&format!("ACL SETUSER mailer {undo}"));
        agreed(&nodes);
        nodes[1].restart();
        agreed(&nodes);
        assert!(fetches_as_mailer(&nodes[0]), "{line}");
    }
}

#[test]
fn a_new_password_in_the_file_of_a_node_that_has_missed_a_change_replaces_the_old_one() {
    let mut nodes = pair();
    nodes[1].write_users(LEAKED);
    nodes[1].restart();
    agreed(&nodes);
    nodes[1].server = None;
    nodes[0].run("ACL SETUSER mailer ~more");
    nodes[1].write_users("user mailer on >fresh ~q ~more +@all");
    nodes[1].restart();
    wait_until("the old password is gone", || !fetches_as_mailer(&nodes[0]));
    assert_eq!(nodes[0].server().connect().run("AUTH mailer fresh"), Value::ok());
}

#[test]
fn a_user_that_was_created_again_outlasts_its_removal_from_the_files() {
    let mut nodes = pair();
    for lines in [LEAKED, ""] {
        nodes.iter().for_each(|node| node.write_users(lines));
        nodes[0].run("ACL LOAD");
        agreed(&nodes);
        if !lines.is_empty() {
            nodes[1].restart();
        }
    }
    let_pass(FILE_TIME_RESOLUTION);
    nodes[0].run("ACL SETUSER mailer on >fresh");
    let fresh = agreed(&nodes);
    nodes[1].restart();
    assert_eq!(agreed(&nodes), fresh);
}

#[test]
fn a_new_edit_overrides_every_kind_of_change() {
    for revoke in REVOCATIONS {
        let mut nodes = pair();
        nodes.iter().for_each(|node| node.write_users(LEAKED));
        nodes[0].run("ACL LOAD");
        revoke(&mut nodes[0]);
        agreed(&nodes);
        nodes[1].write_users("user mailer on >rescue ~* +@all");
        nodes[1].restart();
        agreed(&nodes);
        assert_eq!(nodes[0].server().connect().run("AUTH mailer rescue"), Value::ok());
    }
}

#[test]
fn a_rolling_restart_applies_a_file_and_its_rollback_and_a_new_node_undoes_neither() {
    let mut nodes = pair();
    for password in ["first", "second", "first"] {
        nodes.iter().for_each(|node| node.write_users(&format!("user mailer on >{password} ~q +@all")));
        for at in 0..2 {
            nodes[at].restart();
            agreed(&nodes);
            assert_eq!(nodes[1].server().connect().run(&format!("AUTH mailer {password}")), Value::ok());
        }
    }
    let mut new = Node::new();
    new.server = None;
    fs::remove_file(new.dir.path().join("nodes.conf")).unwrap();
    new.write_users(LEAKED);
    new.restart();
    let expected = nodes[0].mailer();
    join([nodes[0].server(), nodes[1].server(), new.server()]);
    wait_until("the new node has the cluster's user", || new.mailer() == expected);
}

#[test]
fn the_audit_log_names_the_users_that_a_start_has_changed() {
    let mut node = Node::new();
    for lines in [LEAKED, LEAKED, ""] {
        node.write_users(lines);
        node.restart();
    }
    let log = node.read("audit.log");
    assert_eq!(
        Vec::from_iter(log.lines().filter_map(|line| Some(line.split_once(' ')?.1))),
        [
            r#"[0 startup aclfile] "ACL" "SETUSER" "other" "(redacted)""#,
            r#"[0 startup aclfile] "ACL" "SETUSER" "mailer" "(redacted)""#,
            r#"[0 startup aclfile] "ACL" "DELUSER" "mailer""#,
        ]
    );
}

#[test]
fn quotes_are_refused_unless_the_file_has_had_them_before() {
    const REMEDY: &str = "line 3: write names, passwords and patterns without quotes";
    let mut node = Node::new();
    for line in ["user mailer on >\"secret\"", "user 'mailer' on >secret", "user mailer on >secret %R~\"q\""]
    {
        node.write_users(&format!("{line}\n"));
        assert!(all_text(&node.server().connect().run("ACL LOAD")).contains(REMEDY), "{line}");
    }
    let start = run_to_end(
        Scratch::new().path(),
        &[
            "--port",
            &free_port().to_string(),
            "--aclfile",
            &format!("{}/users.acl", node.dir.path().display()),
        ],
        b"",
    );
    assert!(start.stderr.contains(REMEDY), "{start:?}");
    // This stores what an earlier release has made of the line below.
    let hash = "c1980264fc223a890afae83c91bd2d438ef2ad0dae751fdea3660c3e556b1396";
    node.run(&format!("ACL SETUSER mailer on #{hash} ~q +@all"));
    node.run("ACL SAVE");
    node.write_users("user mailer on >\"secret\" >it's\" ~q +@all\n");
    node.restart();
    node.run(r#"AUTH mailer "secret""#);
}
