# A small image: the programs, the C library, nothing to build with. From the folder with the source:
#
#   docker build -t disque -f utils/packaging/docker/Dockerfile .
#   docker run -d --name disque -p 7711:7711 -v disque:/var/lib/disque disque --appendonly yes
FROM rust:1.95-slim-bookworm AS build
WORKDIR /source
COPY Cargo.toml Cargo.lock README.md ./
COPY src src
COPY benches benches
COPY docs/guides docs/guides
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    cargo build --release --locked --bins

FROM debian:bookworm-slim
RUN useradd --system --uid 10001 --home-dir /var/lib/disque --create-home disque
COPY --from=build /source/target/release/disque-server /source/target/release/disque \
    /source/target/release/disque-check-aof /usr/local/bin/
USER 10001
WORKDIR /var/lib/disque
VOLUME /var/lib/disque
# For clients, and for the other nodes.
EXPOSE 7711 17711
# Says unhealthy while it loads, and while its disk cannot be written. DISQUE_PASSWORD is taken from the environment.
# Behind something that sends clients to healthy nodes, look at /health/ready instead: it also tells that a node leaves.
HEALTHCHECK --interval=10s --timeout=3s --start-period=30s CMD ["disque", "-t", "2", "PING"]
# Clients come from outside of the container. Who can, is decided by the network of containers, and by -p.
ENTRYPOINT ["disque-server", "--dir", "/var/lib/disque", "--protected-mode", "no"]
