//! File systems that lack a feature, which the tracer imitates by changing system calls and their results.

use nix::libc::{EPERM, SYS_fchmod};

use super::in_own_process;
use super::trace::Traced;
use crate::storage::aof::start;
use crate::storage::backup::succeed;
use crate::storage::spill::add;
use crate::support::Scratch;
use crate::tools::words;

fn failure(errno: i32) -> u64 {
    -i64::from(errno) as u64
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
