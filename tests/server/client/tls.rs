//! The Rust client against nodes whose certificates carry only a DNS name.

use disque::client::{Client, Config};
use std::time::Duration;

use crate::security::tls::file;
use crate::support::{Scratch, Server, free_port};
use crate::tools::wait_until;

/// Two nodes that accept only mutual TLS and announce IP addresses.
fn cluster() -> [(Server, u16); 2] {
    let ports = [free_port(), free_port()];
    let seeds = ports.map(|port| format!("127.0.0.1:{port}"));
    let (certificate, key, authority) = (file("dns-only.crt"), file("dns-only.key"), file("authority.crt"));
    ports.map(|port| {
        let tls_port = port.to_string();
        let listen = ["--port", "0", "--tls-port", &tls_port, "--cluster-seeds", &seeds[0], &seeds[1]];
        let files =
            ["--tls-cert-file", &certificate, "--tls-key-file", &key, "--tls-ca-cert-file", &authority];
        // Without a plain port, only the Unix socket makes the server log that it is ready.
        let dir = Scratch::new();
        let socket = dir.path().join("socket").display().to_string();
        (
            Server::start_in(
                dir,
                &[
                    &listen[..],
                    &files[..],
                    &["--unixsocket", &socket, "--cluster-secret", "0123456789abcdef"],
                ]
                .concat(),
            ),
            port,
        )
    })
}

fn config(address: &str) -> Config {
    let config = Config::new(address).expect("an address").refresh(Duration::ZERO).rounds(1);
    config.authorities(file("dns-authority.crt")).certificate(file("client.crt"), file("client.key"))
}

#[test]
fn failover_verifies_an_ip_address_against_the_name_of_the_seed() {
    let [(first, first_port), (_second, second_port)] = cluster();
    let mut client = Client::new(config(&format!("localhost:{first_port}")));
    wait_until("the nodes know each other", || {
        client.command(&["PING"]).expect("the seed is verified");
        !client.other_nodes().is_empty()
    });
    drop(first);
    client.queue_stat("q").expect("the other node is verified");
    assert_eq!(client.node(), Some(format!("127.0.0.1:{second_port}")));

    let without_name = config(&format!("127.0.0.1:{second_port}"));
    let error = Client::connect(without_name).map(drop).expect_err("no name to verify against");
    assert!(error.to_string().contains("not valid for name"), "{error}");
    let other_authority = config(&format!("localhost:{second_port}")).authorities(file("stranger.crt"));
    let error = Client::connect(other_authority).map(drop).expect_err("an unknown issuer");
    assert!(error.to_string().contains("UnknownIssuer"), "{error}");
}
