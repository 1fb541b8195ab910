//! The methods of the Rust client for rate limits.

use std::time::Duration;

use disque::client::{Error, Policy};

use crate::client::basics::{client, no_wait};
use crate::support::Server;

#[test]
fn a_limit_is_taken_charged_and_read() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    let (hour, day) = (Duration::from_secs(3600), Duration::from_secs(86_400));
    client.set_policy("llm", &Policy::new().set("cost-rate", "1000/d"))?;
    assert_eq!(client.take_limit("llm/acme", 100, Duration::ZERO)?, Duration::ZERO);
    client.charge_limit("llm", 400)?;
    let refused = client.take_limit("llm", 1, Duration::from_millis(500)).expect_err("the limit is in debt");
    assert_eq!(refused.code(), Some("LIMITED"));
    assert!((hour..day).contains(&refused.retry_after().expect("LIMITED names a time")), "{refused}");
    assert!((hour..day).contains(&client.take_limit("llm", 1, Duration::MAX)?));
    client.charge_limit("llm", -600)?;
    assert_eq!(client.take_limit("llm", 1, Duration::ZERO)?, Duration::ZERO);

    client
        .set_policy("api", &Policy::new().set("rate", "5/30s").set("burst", "1h").in_flight(4).weight(3))?;
    client.set_policy("embed", &Policy::new().limit("api"))?;
    client.add_job("embed", "x")?;
    assert_eq!(client.get_jobs(&["embed"], no_wait())?.len(), 1);
    let limit = client.limit("api")?.expect("it was set");
    assert_eq!((limit.rate.as_deref(), limit.cost_rate.as_deref()), (Some("5/30s"), None));
    assert_eq!((limit.in_flight, limit.burst, limit.weight, limit.running), (4, hour, 3, 1));
    assert_eq!(limit.tasks, [b"embed".to_vec()]);
    let queues: Vec<_> =
        limit.queues.iter().map(|queue| (&queue.name[..], queue.running, queue.waiting)).collect();
    assert_eq!(queues, [(&b"embed"[..], 1, false)]);
    assert_eq!(client.limit("unknown")?, None);
    Ok(())
}
