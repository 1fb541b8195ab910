//! The dashboard in a real browser, driven by the scripts in `tests/page`. Skipped, with a message, where a program is
//! missing: `apt-get install chromium nodejs nginx-light`.

use std::net::{Ipv4Addr, TcpStream};
use std::process::{Child, Command};

use disque::resp::Value;

use crate::http::Http;
use crate::http_figures::fetch;
use crate::support::{Scratch, Server, free_port, skip_without};
use crate::tools::{text, wait_until};

/// The first of these programs that can be run.
fn program(names: &[&'static str]) -> Option<&'static str> {
    names
        .iter()
        .find(|name| Command::new(name).arg("--version").output().is_ok_and(|run| run.status.success()))
        .copied()
}

fn start(args: &[&str]) -> (Server, String) {
    let port = free_port();
    let server = Server::start(&[&["--http-port", &port.to_string(), "--http-page", "yes"], args].concat());
    (server, format!("http://127.0.0.1:{port}/"))
}

/// The queues that the script expects; the ID of a job.
fn fill(server: &Server) -> String {
    let mut connection = server.connect();
    let markup = "<script>window.hit = 1</script><b onclick=\"window.hit=1\">b</b>";
    connection.send(&["ADDJOB", "<img src=x onerror=\"window.hit=1\">", markup, "0"]);
    connection.reply();
    connection.send(&[b"ADDJOB".as_slice(), b"raw\xff", b"\x00\xfe", b"0"]);
    connection.reply();
    connection.run("ADDJOB plain-149 first 0");
    connection.run("GETJOB FROM plain-149");
    // The queue in which an operator has something to do: 3 jobs that failed, 2 dead letters, one with a worker, 2 delayed.
    for (number, fate) in
        ["DELAY 1h REASON tired", "DELAY 1h REASON tired", "DELAY 1h REASON tired", "DEAD", "DEAD", ""]
            .into_iter()
            .enumerate()
    {
        let Value::Status(job) = connection.run(&format!("ADDJOB orders order-{number} 0 RETRY 3000")) else {
            panic!("no job")
        };
        connection.run("GETJOB FROM orders");
        if !fate.is_empty() {
            connection.run(&format!("NACK {job} {fate}"));
        }
    }
    connection.run("ADDJOB orders late-1 0 DELAY 3600");
    connection.run("ADDJOB orders late-2 0 DELAY 3600");
    let mut id = String::new();
    for number in 0..150 {
        let added = connection.run(&format!("ADDJOB plain-{number:03} {{\"n\":{number}}} 0"));
        let Value::Status(text) = added else { panic!("no job: {added:?}") };
        id = text;
    }
    id
}

/// nginx with nothing but `proxy_pass`, which serves a dashboard at `/tools/disque/`.
struct Nginx {
    child: Child,
    port: u16,
    _dir: Scratch,
}

impl Nginx {
    fn start(upstream: &str) -> Option<Nginx> {
        let is_installed = |name: &&str| Command::new(name).arg("-v").output().is_ok();
        let program = ["nginx", "/usr/sbin/nginx"].into_iter().find(is_installed)?;
        let (dir, port) = (Scratch::new(), free_port());
        let temp_paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let temp_paths = temp_paths.map(|name| format!("{name}_temp_path {name};")).join(" ");
        let config = format!(
            "daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
             http {{
                 access_log off; {temp_paths}
                 server {{ listen 127.0.0.1:{port}; location /tools/disque/ {{ proxy_pass {upstream}; }} }}
             }}"
        );
        std::fs::write(dir.path().join("nginx.conf"), config).expect("the directory is writable");
        let child =
            Command::new(program).args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(dir.path()).spawn();
        let nginx = Nginx { child: child.expect("nginx runs"), port, _dir: dir };
        wait_until("nginx listens", || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok());
        Some(nginx)
    }

    fn url(&self, host: &str) -> String {
        format!("http://{host}:{}/tools/disque/", self.port)
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs a script of `tests/page`, which must report at least `cases` successes.
fn run_script(name: &str, args: &[&str], cases: usize) {
    let browser = program(&["chromium", "chromium-browser", "google-chrome"]);
    let (Some(browser), Some(node)) = (browser, program(&["node"])) else {
        return skip_without("Chromium and Node (apt-get install chromium nodejs)");
    };
    let script = format!("{}/tests/page/{name}", env!("CARGO_MANIFEST_DIR"));
    let run = Command::new(node).args(["--experimental-websocket", &script, browser]).args(args).output();
    let run = run.expect("Node runs");
    let said = String::from_utf8_lossy(&run.stdout).into_owned() + &String::from_utf8_lossy(&run.stderr);
    println!("{said}");
    assert!(run.status.success(), "{said}");
    assert!(said.matches("ok ").count() >= cases, "all cases ran: {said}");
}

#[test]
fn the_dashboard_works_behind_nginx_under_a_sub_path() {
    let (server, url) = start(&[]);
    let id = fill(&server);
    let (_guarded, guarded_url) = start(&["--requirepass", "sekret"]);
    let (Some(proxy), Some(guarded_proxy)) = (Nginx::start(&url), Nginx::start(&guarded_url)) else {
        return skip_without("nginx (apt-get install nginx-light)");
    };
    run_script("test.mjs", &[&proxy.url("dashboard.test"), &guarded_proxy.url("dashboard.test"), &id], 15);
}

#[test]
fn a_tenant_uses_the_dashboard_directly_and_behind_nginx() {
    let (server, url) = start(&["--maxmemory", "64mb"]);
    let Some(proxy) = Nginx::start(&url) else { return skip_without("nginx (apt-get install nginx-light)") };
    let mut connection = server.connect();
    for command in [
        "ACL SETUSER shop on >secret ~shop.* +@all",
        "QCONF SET shop.* retry 20m",
        "QBIND shop.events shop.mail WHERE total>100",
        "ADDJOB shop.events published 0 ATTR total 500",
        "ADDJOB other hidden 0 DELAY 3600",
        r#"ADDJOB shop.json {"id":9007199254740993,"price":1.10,"tags":[],"s":"a,\"{"} 0"#,
        "PAUSE shop.json out",
        "CLIENT SETNAME mailer-1",
        "GETJOB FROM shop.mail",
    ] {
        assert!(!matches!(connection.run(command), Value::Error(_)), "{command}");
    }
    (0..6).for_each(|number| {
        drop(connection.run(&format!("ADDJOB shop.later job-{number} 0 DELAY {}", 3600 + number)))
    });
    run_script("tenant.mjs", &[&url, &proxy.url("127.0.0.1")], 7);
}

#[test]
fn the_dashboard_shows_a_known_workload_on_three_nodes() {
    let nodes = Http::cluster::<3>(&["--http-page", "yes"]);
    let [mut producer, mut first, mut second] = nodes.each_ref().map(|node| node.server.connect());
    producer.run("PAUSE closed in BCAST");
    producer.run("CRON SET blocked EVERY 1s QUEUE closed BODY x");
    producer.run("CRON SET report @yearly QUEUE reports BODY all TTL 2h PRIORITY 3");
    // These jobs are all fetched at other nodes.
    producer.run(&format!("ADDJOBS mail 0 KEEP 1h RETRY 1h BODIES {}", "x ".repeat(66)));
    first.run("CLIENT SETNAME host-a:41");
    second.run("CLIENT SETNAME host-a:41");
    fetch(&mut first, "mail");
    for _ in 0..60 {
        let id = fetch(&mut first, "mail");
        first.run(&format!("ACKJOB {id}"));
    }
    let python =
        "Traceback (most recent call last):\n  File \"mail.py\", line 3\n    send(job)\nKeyError: 'to'\n";
    let node = "TypeError: no address\n    at send (mail.js:3:9)";
    for (fate, error) in [(&["DELAY", "1h"][..], python), (&["DELAY", "2h"], node), (&["DEAD"], python)] {
        let id = fetch(&mut first, "mail");
        first.send(&[&["NACK", &id, "REASON", error], fate].concat());
        assert_eq!(first.reply(), Value::Int(1));
    }
    fetch(&mut first, "mail");
    fetch(&mut second, "mail");
    producer.run("ADDJOBS mail 0 BODIES a b c d");
    producer.run("ADDJOB mail later 0 DELAY 1h");
    producer.run("CLIENT SETNAME host-b:7");
    producer.send(&["GETJOB", "FROM", "other"]);
    let urls = nodes.each_ref().map(|node| format!("http://127.0.0.1:{}/", node.port));
    run_script("cluster.mjs", &urls.each_ref().map(String::as_str), 9);
}

#[test]
fn a_bulk_action_applies_only_to_the_jobs_that_its_confirmation_described() {
    let nodes = Http::cluster::<3>(&["--http-page", "yes", "--http-commands", "yes"]);
    let urls = nodes.each_ref().map(|node| format!("http://127.0.0.1:{}/", node.port));
    run_script("bulk.mjs", &urls.each_ref().map(String::as_str), 4);
}

#[test]
fn the_dashboard_is_readable_on_a_laptop_and_on_a_phone() {
    let (_server, url) = start(&["--http-commands", "yes"]);
    run_script("reading.mjs", &[&url], 9);
}

/// Dead-letters so many new jobs of a queue, each with the reason for its number, and returns the ID of the last one.
fn dead_letter(server: &Server, queue: &str, jobs: usize, reason: fn(usize) -> String) -> String {
    const AT_ONCE: usize = 500;
    let (mut worker, mut last) = (server.connect(), String::new());
    for first in (0..jobs).step_by(AT_ONCE) {
        let numbers = first..jobs.min(first + AT_ONCE);
        let bodies: Vec<_> =
            numbers.clone().map(|n| format!(r#"{{"n":{n},"name":"M\u00fcller-{n}"}}"#)).collect();
        worker.run(&format!("ADDJOBS {queue} 0 BODIES {}", bodies.join(" ")));
        let Value::Array(fetched) = worker.run(&format!("GETJOB COUNT {AT_ONCE} FROM {queue}")) else {
            panic!("no jobs")
        };
        for (number, job) in numbers.zip(&fetched) {
            let Value::Array(job) = job else { panic!("no job: {job:?}") };
            last = text(&job[1]);
            worker.send(&["NACK", &last, "DEAD", "REASON", &reason(number)]);
        }
        fetched.iter().for_each(|_| assert_eq!(worker.reply(), Value::Int(1)));
    }
    last
}

/// With `DISQUE_TESTS=full` there are 5,000 queues and 100,000 dead letters.
#[test]
fn an_operator_goes_from_a_log_line_to_the_redrive_of_one_cause() {
    let (queues, per_cause) = if testkit::budget::is_full() { (5000, 33_334) } else { (300, 600) };
    let nodes = Http::cluster::<3>(&["--http-page", "yes"]);
    let mut client = nodes[0].server.connect();
    (0..queues).for_each(|number| client.send(&["ADDJOBS", &format!("q-{number}"), "0", "BODIES", "a", "b"]));
    (0..queues).for_each(|_| drop(client.reply()));
    let causes: [fn(usize) -> String; 3] = [
        |n| {
            let frames = "  File \"app/mail.py\", line 31, in send\n    smtp.send(render(job))\n"
                .repeat(if n % 100 == 0 { 80 } else { 2 });
            format!(
                "Traceback (most recent call last):\n{frames}SMTPRecipientsRefused: no mailbox for user-{n}@example.com"
            )
        },
        |_| {
            "TypeError: <img src=x onerror=window.hit=1> is not a function\n    at send (mail.js:3:9)"
                .to_owned()
        },
        |n| format!("TimeoutError: the template service did not answer within {n} ms"),
    ];
    let ids: Vec<_> = nodes
        .iter()
        .zip(causes)
        .map(|(node, cause)| dead_letter(&node.server, "mail", per_cause, cause))
        .collect();
    client.run("ACL SETUSER viewer on >secret %R~* +@all");
    client.run("CRON SET nightly EVERY 1s QUEUE reports BODY x");
    let scheduled = fetch(&mut client, "reports");
    client.run("CRON PAUSE nightly");
    client.run(&format!("NACK {scheduled} DEAD REASON OSError"));
    let member = text(&client.run("ADDJOB imports a 0"));
    client.run(&format!(r#"ADDJOB callbacks {{"$after":[["imports","{member}"]],"$body":1}} 0"#));
    client.run("PAUSE imports out FOR 1h");
    let url = format!("http://127.0.0.1:{}/", nodes[0].port);
    run_script("debugging.mjs", &[&url, &ids[0], &ids[2], &per_cause.to_string()], 10);
}
