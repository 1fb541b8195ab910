//! Each way to require a login, against each port and each way to start a node.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use disque::resp::Value;

use super::acl::{OPEN_DEFAULT, all_text};
use super::protected_bus::{HERE, enter_network};
use super::tls;
use crate::clusters::{join, meet, start_cluster};
use crate::support::{Connection, PATIENCE, Scratch, Server, free_port};
use crate::tools::{PROGRAM, finish, info_number, launch, launch_at, run_to_end, text, wait_until, words};

const SECRET: &str = "0123456789abcdef";
const OPERATOR: &str = "user operator on >secret ~* +@all\n";

/// A way to require a login.
struct Login {
    options: &'static str,
    /// The contents of the file that the options name.
    file: &'static str,
    /// The command with which an operator logs in.
    auth: &'static str,
}

const LOGINS: [Login; 6] = [
    Login { options: "--requirepass secret", file: "", auth: "AUTH secret" },
    Login { options: "--requirepass-file file", file: "secret\n", auth: "AUTH secret" },
    Login { options: "--aclfile file", file: "user default on >secret ~* +@all", auth: "AUTH secret" },
    Login { options: "--aclfile file", file: OPERATOR, auth: "AUTH operator secret" },
    Login {
        options: "--aclfile file",
        file: "user default off\nuser operator on >secret ~* +@all",
        auth: "AUTH operator secret",
    },
    Login {
        options: "--aclfile file",
        file: "user default on nopass ~public.* +@all\nuser operator on >secret ~* +@all",
        auth: "AUTH operator secret",
    },
];

/// A node that can be stopped and started again at the same address.
struct Node {
    dir: Scratch,
    port: u16,
    server: Option<Server>,
}

impl Node {
    fn start(file: &str, options: &str) -> Node {
        let dir = Scratch::new();
        fs::write(dir.path().join("file"), file).unwrap();
        let server = launch(dir.path(), |port| arguments(port, options));
        Node { dir, port: server.port, server: Some(server) }
    }

    /// Returns the server's message if it refuses to start.
    fn restart(&mut self, options: &str) -> Result<(), String> {
        self.server = None;
        let arguments = arguments(&self.port.to_string(), options);
        self.server = Some(launch_at(self.port, self.dir.path(), &arguments, b"")?);
        Ok(())
    }

    fn server(&self) -> &Server {
        self.server.as_ref().expect("it runs")
    }

    fn log_in(&self, auth: &str) -> Connection {
        let mut connection = self.server().connect();
        assert_eq!(connection.run(auth), Value::ok());
        connection
    }

    fn await_log(&self, text: &str) {
        let path = self.dir.path().join("log");
        wait_until(text, || fs::read_to_string(&path).is_ok_and(|log| log.contains(text)));
    }
}

fn arguments(port: &str, options: &str) -> Vec<String> {
    words(&format!("--port {port} --bind 127.0.0.1 --logfile log {options}"))
}

fn tls_options() -> String {
    let [certificate, key, authority] = ["server.crt", "server.key", "authority.crt"].map(tls::file);
    format!("--tls-cert-file {certificate} --tls-key-file {key} --tls-ca-cert-file {authority}")
}

#[track_caller]
fn assert_names_the_remedies(error: &str) {
    assert!(error.contains("cluster-secret") && error.contains("cluster-auth off"), "{error}");
}

fn http_status(host: &str, port: u16, path: &str) -> u16 {
    let mut stream = TcpStream::connect((host, port)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response.split(' ').nth(1).unwrap().parse().unwrap()
}

fn await_peer(connection: &mut Connection) {
    wait_until("the nodes have met", || info_number(connection, "cluster_reachable_nodes") == 1);
}

#[test]
fn no_port_gives_a_job_to_someone_without_the_login() {
    for Login { options, file, auth } in LOGINS {
        let http = free_port();
        let node = Node::start(file, &format!("{options} --http-port {http} --http-page yes"));
        let mut operator = node.log_in(auth);
        assert!(text(&operator.run("ADDJOB q hidden 0")).starts_with("D-"));

        let fetched = all_text(&node.server().connect().run("GETJOB NOHANG FROM q"));
        assert!(fetched.starts_with("NOAUTH") || fetched.starts_with("NOPERM"), "{file}: {fetched}");
        let status = http_status("127.0.0.1", http, "/api/jobs?queue=q");
        assert!(matches!(status, 401 | 403), "{file}: {status}");

        let stranger = Node::start("", "");
        for host in ["127.0.0.1", "localhost"] {
            assert_names_the_remedies(&text(
                &operator.run(&format!("CLUSTER MEET {host} {}", stranger.port)),
            ));
        }
        meet(&mut stranger.server().connect(), node.port);
        node.await_log("refused another node");
        stranger.await_log("another node refuses this one");
        assert_eq!(info_number(&mut operator, "cluster_known_nodes"), 1);
        assert_eq!(stranger.server().connect().run("GETJOB NOHANG FROM q"), Value::NullArray);
    }
}

#[test]
fn nodes_with_a_login_join_with_a_secret_with_tls_or_if_the_bus_is_opened_on_purpose() {
    let (secret, tls) =
        (format!("--cluster-secret {SECRET}"), format!("--tls-cluster yes {}", tls_options()));
    for (Login { options, file, auth }, bus) in LOGINS
        .into_iter()
        .zip([&*secret, "--cluster-auth off", &tls, "--cluster-auth optional"].iter().cycle())
    {
        let mut nodes = [(); 2].map(|()| Node::start(file, &format!("{options} {bus}")));
        meet(&mut nodes[0].log_in(auth), nodes[1].port);
        nodes.iter().for_each(|node| await_peer(&mut node.log_in(auth)));
        assert_eq!(nodes[0].log_in(auth).run("CLUSTER SAVECONFIG"), Value::ok());
        nodes[0].restart(&format!("{options} {bus}")).unwrap();
        await_peer(&mut nodes[0].log_in(auth));
    }
}

#[test]
fn a_member_with_a_login_starts_only_once_its_bus_has_a_secret_and_keeps_its_jobs() {
    for Login { options, file, auth } in LOGINS {
        let options = format!("{options} --appendonly yes");
        let mut nodes = [(); 2].map(|()| Node::start(file, &format!("{options} --cluster-auth off")));
        meet(&mut nodes[0].log_in(auth), nodes[1].port);
        for node in &nodes {
            await_peer(&mut node.log_in(auth));
            assert_eq!(node.log_in(auth).run("CLUSTER SAVECONFIG"), Value::ok());
        }
        assert!(text(&nodes[0].log_in(auth).run("ADDJOB q kept 5000 REPLICATE 1")).starts_with("D-"));

        assert_names_the_remedies(&nodes[0].restart(&options).unwrap_err());
        for auth_mode in ["optional", "required"] {
            for node in &mut nodes {
                node.restart(&format!("{options} --cluster-secret {SECRET} --cluster-auth {auth_mode}"))
                    .unwrap();
            }
        }
        let mut worker = nodes[1].server().connect();
        wait_until("the AOF is loaded", || {
            worker.run(auth) == Value::ok() && worker.run("QLEN q") == Value::Int(0)
        });
        assert!(all_text(&worker.run("GETJOB TIMEOUT 15000 FROM q")).ends_with("kept"));
    }
}

#[test]
fn a_node_with_seeds_and_a_login_needs_a_secret_to_start() {
    let start = |file: &str, options: &str, password: Option<&str>| {
        let dir = Scratch::new();
        fs::write(dir.path().join("file"), file).unwrap();
        let mut command = Command::new(PROGRAM);
        let options = format!("--cluster-seeds 127.0.0.1:{} {options}", free_port());
        command.args(arguments(&free_port().to_string(), &options)).current_dir(dir.path());
        command.envs(password.map(|password| ("DISQUE_REQUIREPASS", password)));
        assert_names_the_remedies(&finish(command, b"").stderr);
    };
    LOGINS.iter().for_each(|login| start(login.file, login.options, None));
    start("", "", Some("secret"));
    start("", &format!("--requirepass secret --tls-cluster connect {}", tls_options()), None);
    // A client's certificate is its login.
    start("", &format!("--port 0 --tls-port {} --tls-auth-clients yes {}", free_port(), tls_options()), None);
}

#[test]
fn a_command_closes_and_opens_the_bus_of_a_node_on_its_own() {
    for (lock, auth) in [
        ("CONFIG SET requirepass secret", "AUTH secret"),
        ("ACL SETUSER default >secret", "AUTH secret"),
        ("ACL SETUSER default off", "AUTH operator secret"),
    ] {
        let (node, other) = (Node::start("", ""), Node::start("", ""));
        let mut operator = node.server().connect();
        for command in ["ACL SETUSER operator on >secret ~* +@all", lock, auth] {
            assert_eq!(operator.run(command), Value::ok(), "{command}");
        }
        meet(&mut other.server().connect(), node.port);
        node.await_log("refused another node");
        assert_eq!(operator.run("CONFIG SET cluster-auth off"), Value::ok());
        meet(&mut operator, other.port);
        await_peer(&mut operator);
    }
}

#[test]
fn a_member_refuses_a_change_that_would_leave_its_bus_open_behind_a_login() {
    let nodes = [(); 2].map(|()| Node::start("", "--aclfile file"));
    join(nodes.iter().map(Node::server));
    fs::write(nodes[0].dir.path().join("file"), OPERATOR).unwrap();
    let mut operator = nodes[0].server().connect();
    for command in [
        "CONFIG SET requirepass secret",
        "ACL SETUSER default off",
        "ACL SETUSER default >secret",
        "ACL SETUSER default resetkeys ~public.*",
        "ACL SETUSER default -@consume",
        "ACL LOAD",
    ] {
        assert_names_the_remedies(&text(&operator.run(command)));
        assert_eq!(nodes[0].server().connect().run("GETJOB NOHANG FROM q"), Value::NullArray, "{command}");
    }
    let with_secret = format!("CONFIG SET requirepass secret cluster-secret {SECRET}");
    for command in
        ["ACL SETUSER app on >secret ~q +@all", "ACL SETUSER default -debug", &with_secret, "AUTH secret"]
    {
        assert_eq!(operator.run(command), Value::ok(), "{command}");
    }
    operator.send(&["CONFIG", "SET", "cluster-secret", ""]);
    assert_names_the_remedies(&text(&operator.reply()));
}

#[test]
fn locking_the_default_user_of_one_member_needs_cluster_auth_off() {
    let tls = format!("--tls-cluster yes {}", tls_options());
    for bus in [&tls, &format!("--cluster-secret {SECRET} --cluster-auth optional")] {
        let options = words(bus);
        let [first, _second] = start_cluster(&Vec::from_iter(options.iter().map(String::as_str)));
        let mut operator = first.connect();
        assert_names_the_remedies(&text(&operator.run("ACL SETUSER default off")));
        for command in ["CONFIG SET cluster-auth off", "ACL SETUSER default off"] {
            assert_eq!(operator.run(command), Value::ok(), "{command}");
        }
    }
}

#[test]
fn an_aclfile_admits_the_default_user_only_by_its_line_or_by_requirepass() {
    let ping = |node: &Node| text(&node.server().connect().run("PING"));
    let open = format!("{OPERATOR}{OPEN_DEFAULT}");
    let mut node = Node::start(&open, "--aclfile file");
    assert_eq!(ping(&node), "PONG");
    fs::write(node.dir.path().join("file"), OPERATOR).unwrap();
    assert_eq!(node.log_in("AUTH operator secret").run("ACL LOAD"), Value::ok());
    assert!(ping(&node).starts_with("NOAUTH"));

    assert_eq!(node.log_in("AUTH operator secret").run("ACL SAVE"), Value::ok());
    node.restart("--aclfile file --requirepass word").unwrap();
    assert_eq!(node.log_in("AUTH word").run("QLEN q"), Value::Int(0));
    node.restart("--aclfile file").unwrap();
    assert!(ping(&node).starts_with("NOAUTH"));
    assert_ne!(node.server().connect().run("AUTH default anything"), Value::ok());

    fs::write(node.dir.path().join("file"), open).unwrap();
    node.restart("--aclfile file").unwrap();
    assert_eq!(ping(&node), "PONG");
}

#[test]
fn adding_the_line_of_the_default_user_admits_everybody_again() {
    let mut node = Node::start(OPERATOR, "--aclfile file");
    node.restart("--aclfile file").unwrap();
    fs::write(node.dir.path().join("file"), format!("{OPERATOR}{OPEN_DEFAULT}")).unwrap();
    node.restart("--aclfile file").unwrap();
    let mut client = node.server().connect();
    assert_eq!(all_text(&client.run("ACL USERS")), "default operator");

    // The line is no edit at later starts.
    assert_eq!(client.run("ACL SETUSER default resetpass"), Value::ok());
    node.restart("--aclfile file").unwrap();
    assert!(text(&node.server().connect().run("PING")).starts_with("NOAUTH"));
}

#[test]
fn a_start_that_is_refused_changes_no_user() {
    let mut nodes = [(); 2].map(|()| Node::start(OPERATOR, ""));
    join(nodes.iter().map(Node::server));
    assert_names_the_remedies(&nodes[0].restart("--aclfile file").unwrap_err());
    nodes[0].restart("").unwrap();
    assert_eq!(all_text(&nodes[0].server().connect().run("ACL USERS")), "default");
}

#[test]
fn a_first_aclfile_without_the_default_user_keeps_what_commands_gave_that_user() {
    for (rules, is_admitted) in [(">word", true), (">word off", false)] {
        let mut node = Node::start(OPERATOR, "");
        assert_eq!(node.server().connect().run(&format!("ACL SETUSER default {rules}")), Value::ok());
        node.restart("--aclfile file --requirepass other").unwrap();
        for auth in ["AUTH word", "AUTH other"] {
            assert_eq!(node.server().connect().run(auth) == Value::ok(), is_admitted, "{rules}: {auth}");
        }
    }
}

#[test]
fn the_dashboard_obeys_protected_mode() {
    if !enter_network() {
        return;
    }
    let (dir, http) = (Scratch::new(), free_port());
    let options = format!("--http-port {http} --http-bind 0.0.0.0 --http-page yes");
    let server = launch(dir.path(), |port| words(&format!("--port {port} {options}")));
    let statuses =
        |host| ["/", "/api/queues", "/metrics", "/health/live"].map(|path| http_status(host, http, path));
    assert_eq!(statuses(HERE), [403, 403, 403, 200]);
    assert_eq!(statuses("127.0.0.1"), [200; 4]);
    let mut operator = server.connect();
    assert_eq!(operator.run("CONFIG SET protected-mode no"), Value::ok());
    assert_eq!(statuses(HERE), [200; 4]);
    assert_eq!(operator.run("CONFIG SET protected-mode yes requirepass secret"), Value::ok());
    assert_eq!(statuses(HERE), [401, 401, 401, 200]);
}

#[test]
fn an_unexpanded_variable_is_no_secret() {
    for (options, file, remedy) in [
        ("file", "requirepass ${HIDDEN}", "requirepass-file"),
        ("file", "requirepass $HIDDEN", "requirepass-file"),
        ("--requirepass $(HIDDEN)", "", "requirepass-file"),
        ("file", "cluster-secret ${HIDDEN_CLUSTER_SECRET}", "cluster-secret-file"),
        ("--aclfile file", "user app on >${HIDDEN} ~* +@all", "SHA-256"),
    ] {
        let dir = Scratch::new();
        fs::write(dir.path().join("file"), file).unwrap();
        let arguments = words(&format!("{options} --port {} --bind 127.0.0.1", free_port()));
        let error = run_to_end(dir.path(), &Vec::from_iter(arguments.iter().map(String::as_str)), b"").stderr;
        assert!(error.contains(remedy) && !error.contains("HIDDEN"), "{options} {file}: {error}");
    }
    let refusal = text(&Server::start(&[]).connect().run("CONFIG SET requirepass ${HIDDEN}"));
    assert!(refusal.contains("requirepass-file"), "{refusal}");

    Node::start("${NAME}", "--requirepass ${OVERRIDDEN} --requirepass-file file").log_in("AUTH ${NAME}");
    Node::start("", "--requirepass pa$$w{o}rd$").log_in("AUTH pa$$w{o}rd$");
}
