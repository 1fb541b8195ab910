//! A producer and a worker on the Sentinel mode of redis-rs, for tests/clients/sentinel. They have the settings and
//! the output of examples/workers.

use std::env::var;
use std::time::Duration;

use redis::sentinel::{SentinelClientBuilder, SentinelServerType};
use redis::{Connection, ConnectionAddr, FromRedisValue, RedisResult, TlsCertificates, TlsMode};

struct Cluster {
    nodes: Vec<ConnectionAddr>,
    connection: Option<Connection>,
}

fn setting(name: &str) -> String {
    var(name).expect("the test sets it")
}

fn address(node: &str) -> ConnectionAddr {
    let (host, port) = node.split_once(':').expect("it has a port");
    let (host, port) = (host.to_owned(), port.parse().expect("it is a number"));
    match var("DISQUE_CA") {
        Ok(_) => ConnectionAddr::TcpTls { host, port, insecure: false, tls_params: None },
        Err(_) => ConnectionAddr::Tcp(host, port),
    }
}

fn connect(nodes: Vec<ConnectionAddr>) -> RedisResult<Connection> {
    let mut builder = SentinelClientBuilder::new(nodes, "disque", SentinelServerType::Master)?
        .set_client_to_sentinel_username("sentinel")
        .set_client_to_sentinel_password(setting("DISQUE_PASSWORD"))
        .set_client_to_redis_username(setting("DISQUE_USER"))
        .set_client_to_redis_password(setting("DISQUE_PASSWORD"));
    if let Ok(authority) = var("DISQUE_CA") {
        let certificates = TlsCertificates { client_tls: None, root_cert: Some(std::fs::read(authority)?) };
        builder = builder
            .set_client_to_sentinel_certificates(certificates.clone())
            .set_client_to_redis_certificates(certificates)
            .set_client_to_redis_tls_mode(TlsMode::Secure);
    }
    let connection = builder.build()?.get_connection()?;
    connection.set_read_timeout(Some(Duration::from_secs(4)))?;
    Ok(connection)
}

impl Cluster {
    fn send<Reply: FromRedisValue>(&mut self, command: &[&str]) -> RedisResult<Reply> {
        let mut connection = self.connection.take().map_or_else(|| connect(self.nodes.clone()), Ok)?;
        let reply: RedisResult<Reply> = redis::cmd(command[0]).arg(&command[1..]).query(&mut connection);
        match &reply {
            // The library asks the sentinels without a timeout, so a frozen node must not come first.
            Err(error) if error.is_timeout() => self.nodes.rotate_left(1),
            // The library leaves it to its caller to get a new connection for one that is lost.
            Err(error) if error.code().is_none() => {}
            _ => self.connection = Some(connection),
        }
        reply
    }

    /// Repeats a command until it succeeds. Returns `None` if its fencing token is stale.
    fn call<Reply: FromRedisValue>(&mut self, command: &[&str]) -> Option<Reply> {
        loop {
            match self.send(command) {
                Ok(reply) => return Some(reply),
                Err(error) if error.code() == Some("STALE") => return None,
                Err(error) => eprintln!("repeating: {error}"),
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }
}

fn main() {
    let mut cluster =
        Cluster { nodes: setting("DISQUE_NODES").split(',').map(address).collect(), connection: None };
    if std::env::args().any(|word| word == "producer") {
        for to in std::io::stdin().lines().map_while(Result::ok) {
            let id: Option<String> =
                cluster.call(&["ADDJOB", "emails", &to, "2000", "DEDUP", &to, "WINDOW", "2m"]);
            println!("added {} for {to}", id.expect("ADDJOB has no token"));
        }
        return;
    }
    let fetch =
        ["GETJOB", "TIMEOUT", "1000", "LEASE", &setting("DISQUE_LEASE"), "WITHTOKEN", "FROM", "emails"];
    loop {
        let jobs: Vec<[String; 5]> = cluster.call(&fetch).unwrap_or_default();
        for [_, id, to, _, token] in jobs {
            println!("sending {id} to {to}");
            cluster.call::<()>(&["ACKJOB", &id, "TOKEN", &token]);
        }
    }
}
