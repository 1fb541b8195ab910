//! The Rust clients and workers in a tenant that may have only one connection.

use disque::client::{self, AddOptions, Client, Config};
use disque::tasks::{Disque, Error, Task};

use crate::support::Server;
use crate::tasks::producer::{SECOND, SEND, block_on, mail, show};
use crate::tasks::worker::{Running, enqueue, error_of, send, worker};
use crate::tools::wait_until;

/// Returns a server, the tenant's configuration, and a client outside the tenant.
fn start() -> Result<(Server, Config, Client), Error> {
    let server = Server::start(&[]);
    let mut operator = crate::client::basics::client(&server);
    operator.command(&["QCONF", "SET", "shop.*", "tenant-max-connections", "1"])?;
    operator.command(&["ACL", "SETUSER", "shop", "on", ">secret", "~shop.*", "+@all"])?;
    let config = Config::new(&format!("disque://shop:secret@127.0.0.1:{}", server.port))?;
    Ok((server, config, operator))
}

#[test]
fn a_connection_limit_is_a_transient_error() -> Result<(), Error> {
    let (_server, config, _) = start()?;
    let _first = Client::connect(config.clone())?;
    let error = Client::connect(config.rounds(1)).err().expect("the tenant is full");
    assert!(error.is_passing(), "{error}");
    assert!(
        error.to_string().ends_with("of QCONF)); close other connections, or raise the limit"),
        "{error}"
    );
    Ok(())
}

#[test]
fn a_blocking_worker_renews_and_acknowledges_on_one_connection() -> Result<(), Error> {
    let (_server, config, mut operator) = start()?;
    let id = operator.add_job_with("shop.mail", "x", &AddOptions::new().keep(SECOND * 600))?;
    let worker = client::Worker::new(config, ["shop.mail"]);
    let stop = worker.stop_handle();
    worker.run_with(|_, context| {
        stop.stop();
        context.progress("half");
        wait_until("the lease is renewed", || show(&mut operator, id).get("progress").is_some());
        Ok::<(), Error>(())
    })?;
    assert_eq!(show(&mut operator, id).text("ended").as_deref(), Some("acknowledged"));
    Ok(())
}

#[test]
fn a_producer_and_a_worker_of_tasks_share_one_connection() -> Result<(), Error> {
    let (_server, config, _) = start()?;
    let disque = Disque::with_config(config).queue_prefix("shop.");
    let failing = Task::<()>::new("failing").max_attempts(1).enqueue_timeout(SECOND * 60);
    let failed = enqueue(failing, &disque, ());
    let running = Running::start(worker(&disque).task(SEND, send).task(failing, async |(), _| Err("no")));
    block_on(async {
        let call = |disque: Disque| async move { SEND.enqueue(&disque, &mail("a")).await?.result().await };
        for call in Vec::from_iter((0..8).map(|_| tokio::spawn(call(disque.clone())))) {
            assert_eq!(call.await.expect("no panic")?, 1);
        }
        Ok::<(), Error>(())
    })?;
    assert_eq!(error_of(&failed), "no");
    running.stop()
}
