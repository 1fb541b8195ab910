//! File systems that lack a feature, which the tracer imitates by changing system calls and their results.

use std::net::{Ipv4Addr, TcpStream};

use disque::resp::Value;
use nix::libc::{EDQUOT, ENOSPC, EPERM, SYS_fallocate, SYS_fchmod, SYS_statfs, user_regs_struct};

use super::in_own_process;
use super::trace::{EndIfPanicking, NOT_YET, Traced};
use crate::limits::memory_relief::{ids_of, pipeline};
use crate::storage::aof::start;
use crate::storage::backup::succeed;
use crate::storage::full_disk::SmallDisk;
use crate::storage::spill::{add, body, take};
use crate::support::{Connection, Scratch, free_port};
use crate::tools::{info_number, wait_until, words};

fn failure(errno: i32) -> u64 {
    -i64::from(errno) as u64
}

/// Makes a full disk look like a quota: the file system reports no size, and has no `fallocate`.
fn imitate_quota(regs: &mut user_regs_struct) {
    if regs.rax == NOT_YET && [SYS_fallocate, SYS_statfs].contains(&(regs.orig_rax as i64)) {
        // No call has this number.
        regs.orig_rax = u64::MAX;
    } else if regs.rax == failure(ENOSPC) {
        regs.rax = failure(EDQUOT);
    }
}

#[test]
fn a_node_at_its_quota_recovers_without_fallocate() {
    let Some(disk) = SmallDisk::mount("8m") else { return };
    let port = free_port();
    let traced = Traced::start(disk.path(), words(&format!("--port {port} --bind 127.0.0.1")));
    let pid = traced.pid();
    let acting = std::thread::spawn(move || {
        let _end = EndIfPanicking(pid);
        wait_until("the server listens", || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok());
        let mut client = Connection::open(port);
        wait_until("it has loaded its files", || client.run("PING") == Value::status("PONG"));
        // Replies that wait for the failing write get an error, and lose their connection.
        let mut producer = Connection::open(port);
        wait_until("the quota is reached", || {
            let adds = (0..50).map(|number| format!("ADDJOB q {} 0\r\n", body(number)));
            producer.send_raw(adds.collect::<String>().as_bytes());
            (0..50).any(|_| ids_of(&producer.reply()).is_empty())
        });
        let jobs = info_number(&mut client, "registered_jobs");
        take(&mut client, "q", jobs as usize);
        wait_until("jobs are accepted", || {
            !ids_of(&pipeline(&mut client, ["ADDJOB q x 0 SYNC".to_owned()])[0]).is_empty()
        });
        client.send(&["SHUTDOWN"]);
    });
    traced.run_changing(imitate_quota);
    acting.join().expect("the node recovers");
}

#[test]
fn a_share_that_allows_no_change_of_modes_takes_a_backup_and_a_restore() {
    if !in_own_process("file_systems::a_share_that_allows_no_change_of_modes_takes_a_backup_and_a_restore") {
        return;
    }
    let dir = Scratch::new();
    let server = start(dir.path(), "");
    add(&mut server.connect(), "q", 0..10, "");
    for line in ["--backup copy disque.aof", "--restore copy restored"] {
        Traced::start_program(env!("CARGO_BIN_EXE_disque-check-aof"), dir.path(), words(line)).run_changing(
            |regs| {
                if regs.orig_rax as i64 == SYS_fchmod && regs.rax == 0 {
                    regs.rax = failure(EPERM);
                }
            },
        );
    }
    succeed(dir.path(), "--verify copy");
    assert!(succeed(dir.path(), "restored/disque.aof").contains("10 jobs"));
}
