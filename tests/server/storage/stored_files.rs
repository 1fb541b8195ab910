//! What the server and `disque-check-aof` do to the files of a node: their rights, their place, and their damage.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use disque::resp::Value;

use crate::limits::memory_relief::ids_of;
use crate::storage::aof::{files, kill};
use crate::storage::full_disk::SmallDisk;
use crate::storage::spill::{add, major_version, rewrite, segments, start, take};
use crate::storage::spill_faults::{cut_off, place_of, tool};
use crate::support::{Scratch, decode};
use crate::tools::{info_number, launch, launch_after, text, wait_until, words};

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("it exists").permissions().mode() & 0o777
}

#[test]
fn only_the_owner_reads_the_files_that_hold_bodies() {
    let server = launch_after("umask 022", "--appendonly yes --maxmemory 2mb");
    let mut client = server.connect();
    assert_eq!(client.run("CRON SET nightly EVERY 1d QUEUE q BODY hidden"), Value::ok());
    add(&mut client, "q", 0..2500, "");
    rewrite(&mut client);
    let dir = server.dir.path();
    assert!(!segments(dir).is_empty());
    for name in files(dir).into_iter().chain(["nodes.conf".to_owned()]) {
        // The rewrite's old files may go at any moment.
        let found = fs::metadata(dir.join(&name)).map(|file| file.permissions().mode() & 0o777);
        assert_eq!(found.unwrap_or(0o600), 0o600, "{name}");
    }
}

#[test]
fn new_files_of_an_aof_have_the_mode_of_the_old_ones() {
    for wanted in [0o600, 0o660] {
        let (dir, copy) = (Scratch::new(), Scratch::new());
        let (server, mut client) = start(dir.path(), "");
        for name in files(dir.path()) {
            fs::set_permissions(dir.path().join(name), Permissions::from_mode(wanted)).expect("it is ours");
        }
        add(&mut client, "q", 0..2500, "");
        rewrite(&mut client);
        client.run("CONFIG SET spill-max-bytes 0");
        kill(server);
        let converted =
            tool(dir.path(), &format!("--to-rc1 {}/disque.aof disque.aof", copy.path().display()), "");
        assert!(converted.code == Some(0) && !segments(dir.path()).is_empty(), "{converted:?}");
        for dir in [dir.path(), copy.path()] {
            // A file that was being created at the kill may be more private.
            let written = |name: &String| fs::metadata(dir.join(name)).is_ok_and(|file| file.len() > 0);
            files(dir)
                .into_iter()
                .filter(written)
                .for_each(|name| assert_eq!(mode(&dir.join(&name)), wanted, "{name}"));
        }
    }
}

#[test]
fn a_configuration_file_that_gets_a_secret_is_closed_to_other_users() {
    let secret = "CONFIG SET cluster-secret 0123456789abcdef0123";
    for (change, before, after) in [
        ("CONFIG SET maxclients 99", 0o644, 0o644),
        (secret, 0o644, 0o600),
        (secret, 0o640, 0o640),
        ("CONFIG SET requirepass word", 0o644, 0o600),
    ] {
        let dir = Scratch::new();
        let path = dir.path().join("disque.conf");
        fs::write(&path, "")
            .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(before)))
            .expect("it is ours");
        let server = launch(dir.path(), |port| words(&format!("disque.conf --port {port} --bind 127.0.0.1")));
        let mut client = server.connect();
        assert_eq!(client.run(change), Value::ok());
        client.run("AUTH word");
        assert_eq!((client.run("CONFIG REWRITE"), mode(&path)), (Value::ok(), after), "{change}");
    }
}

#[test]
fn a_node_finds_its_jobs_after_dir_was_changed_and_stored() {
    let (dir, other) = (Scratch::new(), Scratch::new());
    fs::write(dir.path().join("disque.conf"), "appendonly yes\n").expect("it is writable");
    let run = || launch(dir.path(), |port| words(&format!("disque.conf --port {port} --bind 127.0.0.1")));
    let server = run();
    let mut client = server.connect();
    wait_until("it has loaded its files", || client.run("PING") == Value::status("PONG"));
    add(&mut client, "q", 0..3, "");
    assert_eq!(client.run(&format!("CONFIG SET dir {}", other.path().display())), Value::ok());
    assert_eq!(client.run("CONFIG REWRITE"), Value::ok());
    kill(server);
    let server = run();
    let mut client = server.connect();
    wait_until("it has loaded its files", || client.run("PING") == Value::status("PONG"));
    assert_eq!(client.run("QLEN q"), Value::Int(3));
}

#[test]
fn a_backup_on_a_read_only_mount_is_valid_and_can_be_restored() {
    let Some(disk) = SmallDisk::mount("16m") else { return };
    let (dir, target) = (Scratch::new(), Scratch::new());
    let (_server, mut client) = start(dir.path(), "");
    add(&mut client, "q", 0..2500, "");
    wait_until("bodies spill", || info_number(&mut client, "spill_bodies") > 0);
    let backup = disk.path().join("monday/node1").display().to_string();
    assert_eq!(tool(dir.path(), &format!("--backup {backup} disque.aof"), "").code, Some(0));
    disk.run_mount(&["-o", "remount,bind,ro"]);
    for line in
        [format!("--verify {backup}"), format!("{backup}/disque.aof"), format!("--restore {backup} .")]
    {
        let outcome = tool(target.path(), &line, "");
        assert_eq!(outcome.code, Some(0), "{line}: {outcome:?}");
    }
    let (_server, mut client) = start(target.path(), "");
    assert_eq!(take(&mut client, "q", 2500), Vec::from_iter(0..2500));
}

#[test]
fn an_unreadable_segment_costs_one_connection_and_holds_up_no_other_job() {
    for options in ["", "RETRY 0"] {
        let dir = Scratch::new();
        let (server, mut client) = start(dir.path(), "");
        add(&mut client, "q", 0..3000, options);
        wait_until("the first bodies spill", || info_number(&mut client, "spill_bodies") > 1500);
        let path = place_of(dir.path(), 0).0;
        let whole = cut_off(&path);
        let mut first = server.connect();
        first.send_raw(b"GETJOB FROM q\r\nQUIT\r\n");
        assert_eq!(decode(&first.rest()), None);
        // The connection can close just before the reader thread has reported the failure to the engine.
        wait_until("the failed read is reported", || info_number(&mut client, "spill_read_errors") > 0);
        let mut numbers = take(&mut client, "q", 2800);
        let log = fs::read_to_string(dir.path().join("log")).expect("there is a log");
        let name = path.file_name().expect("it is a file").to_string_lossy();
        assert!(log.lines().any(|line| line.contains(&*name) && line.contains("cut off")), "{log}");
        fs::write(&path, whole).expect("it is writable");
        numbers.extend(take(&mut client, "q", 200));
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(0..3000), "{options}");
    }
}

#[test]
fn segments_are_compacted_after_spilling_was_turned_off() {
    for change in ["spill-max-bytes 0", "maxmemory 0"] {
        let dir = Scratch::new();
        let (_server, mut client) = start(dir.path(), "");
        let mut ids = add(&mut client, "q", 0..4000, "");
        wait_until("bodies spill", || info_number(&mut client, "spill_bodies") > 2500);
        assert_eq!(client.run(&format!("CONFIG SET {change}")), Value::ok());
        ids.chunks_mut(20).for_each(|ids| _ = client.run(&format!("ACKJOB {}", ids[1..].join(" "))));
        wait_until(change, || info_number(&mut client, "spill_disk_bytes") < 1 << 20);
        assert_eq!(take(&mut client, "q", 200), Vec::from_iter((0..4000).step_by(20)));
    }
}

#[test]
fn the_error_of_a_full_node_names_the_limit_that_a_long_body_exceeds() {
    let dir = Scratch::new();
    let (_server, mut client) = start(dir.path(), "--spill-max-bytes 400kb");
    let line = format!("ADDJOB q {} 0", "x".repeat(500_000));
    let refusal =
        std::iter::repeat_with(|| client.run(&line)).take(20).find(|reply| ids_of(reply).is_empty());
    assert!(
        refusal.as_ref().is_some_and(
            |reply| text(reply).ends_with("have reached spill-max-bytes. The largest queues are: q")
        ),
        "{refusal:?}"
    );
}

#[test]
fn the_bodies_of_a_topic_are_stored_once() {
    let (dir, copy) = (Scratch::new(), Scratch::new());
    let (server, mut client) = start(dir.path(), "--maxmemory 100mb");
    (0..20).for_each(|queue| _ = client.run(&format!("QBIND topic q{queue}")));
    add(&mut client, "topic", 0..300, "");
    wait_until("the format changes", || major_version(dir.path()) == 4);
    rewrite(&mut client);
    add(&mut client, "topic", 300..400, "");
    wait_until("all are queued", || client.run("QLEN q19") == Value::Int(400));
    // The bodies alone would take 8 MB.
    assert!(info_number(&mut client, "aof_current_size") < 2 << 20);
    kill(server);
    let converted =
        tool(dir.path(), &format!("--to-rc1 {}/disque.aof disque.aof", copy.path().display()), "");
    assert_eq!(converted.code, Some(0), "{converted:?}");
    for (dir, options) in [(dir.path(), ""), (copy.path(), "--aof-enqueue-jobs-once yes")] {
        let (_server, mut client) = start(dir, &format!("--maxmemory 100mb {options}"));
        for queue in 0..20 {
            assert_eq!(take(&mut client, &format!("q{queue}"), 400), Vec::from_iter(0..400));
            client.run(&format!("QUNBIND topic q{queue}"));
        }
        rewrite(&mut client);
        assert_eq!(major_version(dir), 3);
    }
}
