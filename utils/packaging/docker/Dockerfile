# A small image: the programs, the C library, nothing to build with. From the folder with the source:
#
#   docker build -t disque -f utils/packaging/docker/Dockerfile .
#   export DISQUE_REQUIREPASS=$(openssl rand -hex 32)
#   docker run -d --name disque -e DISQUE_REQUIREPASS -p 127.0.0.1:7711:7711 -v disque:/var/lib/disque disque
FROM rust:1.100-slim-bookworm AS build
WORKDIR /source
COPY Cargo.toml Cargo.lock README.md ./
COPY src src
# Cargo reads the whole workspace, although it builds only the product.
COPY examples examples
COPY utils utils
COPY docs/guides docs/guides
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    cargo build --profile dist --locked --bins

FROM debian:bookworm-slim
RUN useradd --system --uid 10001 --home-dir /var/lib/disque --create-home disque
COPY --from=build /source/target/dist/disque-server /source/target/dist/disque \
    /source/target/dist/disque-check-aof /usr/local/bin/
COPY utils/packaging/docker/healthcheck /usr/local/bin/disque-healthcheck
COPY utils/packaging/docker/entrypoint /usr/local/bin/disque-entrypoint
COPY utils/packaging/docker/rejoin /usr/local/bin/disque-rejoin
USER 10001
WORKDIR /var/lib/disque
VOLUME /var/lib/disque
# For clients, and for the other nodes.
EXPOSE 7711 17711
# /dev/shm is writable in a read-only container too.
HEALTHCHECK --interval=10s --timeout=3s --start-period=30s CMD ["sh", "/usr/local/bin/disque-healthcheck", "/dev/shm/disque.sock"]
ENTRYPOINT ["sh", "/usr/local/bin/disque-entrypoint"]
