//! WORKING … PROGRESS. The text reaches the engine from the shell, so these tests need real servers.

use std::time::Duration;

use disque::client::{AddOptions, Client, Error, JobId, Policy};
use disque::resp::Value;

use crate::client::basics::{client, no_wait, pair};
use crate::support::{Scratch, Server};
use crate::tools::{info, info_number, launch, text, wait_until, words};

fn shown(client: &mut Client, id: &JobId) -> Option<Vec<u8>> {
    let fields = client.show(id).expect("SHOW").expect("the node holds the job");
    fields.get("progress").map(|text| text.bytes().expect("text").to_vec())
}

fn running_job(client: &mut Client, queue: &str, options: &AddOptions) -> Result<JobId, Error> {
    client.add_job_with(queue, "x", options)?;
    Ok(client.get_jobs(&[queue], no_wait())?[0].id)
}

#[test]
fn progress_up_to_the_size_limit_is_shown_verbatim() -> Result<(), Error> {
    let server = Server::start(&[]);
    let (mut client, mut raw) = (client(&server), server.connect());
    let id = running_job(&mut client, "q", &AddOptions::new())?;
    for report in [&b"007"[..], b"TOKEN", b"<b>\r\n\xff\0", &[b'x'; 1024]] {
        raw.send(&[b"WORKING", &id.text()[..], b"progress", report, b"FOR", b"9", b"TOKEN", b"1"]);
        assert_eq!((raw.reply(), shown(&mut client, &id)), (Value::Int(9), Some(report.to_vec())));
    }
    let refused = client.progress(&id, &"y".repeat(1025)).expect_err("too long").to_string();
    assert!(refused.contains("PROGRESS must be at most 1024 bytes"), "{refused}");
    client.working(&id)?;
    assert_eq!(shown(&mut client, &id), Some(vec![b'x'; 1024]));

    for line in ["MULTI", &format!("WORKING {id} PROGRESS atomic"), "EXEC"] {
        raw.run(line);
    }
    assert_eq!(shown(&mut client, &id), Some(b"atomic".into()));
    client.progress(&id, "")?;
    assert_eq!(shown(&mut client, &id), None);
    Ok(())
}

#[test]
fn every_holder_shows_progress_until_the_attempt_ends() -> Result<(), Error> {
    let (one, two) = pair();
    let mut holders = [client(&one), client(&two)];
    let endings = [("at-once", "NACK {}"), ("later", "NACK {} DELAY 1h"), ("by-hand", "ENQUEUE {}")];
    for (queue, ending) in endings {
        let id = running_job(&mut holders[0], queue, &AddOptions::new().replicate(2))?;
        wait_until("both show it", || {
            holders[0].progress(&id, "half").expect("WORKING");
            holders.iter_mut().all(|holder| shown(holder, &id) == Some(b"half".into()))
        });
        assert_eq!(one.connect().run(&ending.replace("{}", &id.to_string())), Value::Int(1));
        wait_until("both forget it", || holders.iter_mut().all(|holder| shown(holder, &id).is_none()));
    }
    let id = running_job(&mut holders[0], "silent", &AddOptions::new().retry(Duration::from_secs(1)))?;
    holders[0].progress(&id, "half")?;
    let is_queued = |holder: &mut Client| !holder.peek("silent", 1).expect("QPEEK").is_empty();
    wait_until("the lease ends", || {
        // The other holder queues the job if the first one is late, and tells it so.
        is_queued(&mut holders[0]) || is_queued(&mut holders[1]) && shown(&mut holders[0], &id).is_none()
    });
    assert_eq!(shown(&mut holders[0], &id), None);
    Ok(())
}

#[test]
fn a_non_holder_forwards_progress_unless_the_token_is_stale() -> Result<(), Error> {
    let (one, two) = pair();
    let (mut holder, mut other) = (client(&one), two.connect());
    let id = running_job(&mut holder, "q", &AddOptions::new().replicate(1))?;
    wait_until("the report is forwarded", || {
        other.run(&format!("WORKING {id} FOR 9 TOKEN 1 PROGRESS half")) == Value::Int(9)
    });
    assert_eq!(shown(&mut holder, &id), Some(b"half".into()));
    holder.nack(&[id])?;
    holder.get_jobs(&["q"], no_wait())?;
    assert!(text(&other.run(&format!("WORKING {id} TOKEN 1 PROGRESS late"))).starts_with("STALE"));
    assert_eq!(shown(&mut holder, &id), None);
    Ok(())
}

#[test]
fn a_dead_letter_does_not_inherit_progress() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    let id = running_job(&mut client, "q", &AddOptions::new())?;
    client.progress(&id, "half")?;
    client.command(&["NACK", &id.to_string(), "DEAD"])?;
    let letter = client.dead_letters("q", 1)?[0].id;
    assert_eq!(shown(&mut client, &letter), None);
    Ok(())
}

#[test]
fn progress_counts_against_quotas_but_never_prevents_a_renewal() -> Result<(), Error> {
    let server = Server::start(&[]);
    let (mut client, mut raw) = (client(&server), server.connect());
    client.set_policy("shop:*", &Policy::new().set("tenant-max-bytes", "1000"))?;
    let id = running_job(&mut client, "shop:q", &AddOptions::new())?;
    let before = info_number(&mut raw, "used_memory");
    client.progress(&id, &"x".repeat(999))?;
    assert!(info_number(&mut raw, "used_memory") >= before + 999);
    assert!(client.add_job("shop:q", "x").is_err());
    client.progress(&id, &"x".repeat(1000))?;
    assert_eq!(shown(&mut client, &id), None);
    client.add_job("shop:q", "x")?;

    client.progress(&id, "9")?;
    assert_eq!(raw.run("DEBUG AUDIT"), Value::ok());
    assert_eq!(raw.run("CONFIG SET maxmemory 1"), Value::ok());
    client.progress(&id, "10")?;
    assert_eq!((shown(&mut client, &id), raw.run("DEBUG AUDIT")), (None, Value::ok()));
    Ok(())
}

/// A report in a snapshot would outlive its attempt, since later records hold only the job's counters.
#[test]
fn progress_does_not_survive_a_restart() -> Result<(), Error> {
    let dir = Scratch::new();
    let start = || launch(dir.path(), |port| words(&format!("--port {port} --appendonly yes")));
    let mut server = start();
    let mut before = client(&server);
    let id = running_job(&mut before, "q", &AddOptions::new())?;
    before.progress(&id, "half")?;
    server.connect().send(&["SHUTDOWN", "REWRITE-AOF"]);
    server.wait();
    let server = start();
    wait_until("the file is loaded", || info(&mut server.connect(), "loading") == "0");
    assert_eq!(shown(&mut client(&server), &id), None);
    Ok(())
}
