# Three nodes on one machine, each with a volume of its own. Write their secrets once into .env beside this file:
#
#   (umask 077 && printf '%s=%s\n' DISQUE_REQUIREPASS $(openssl rand -hex 32) DISQUE_CLUSTER_SECRET $(openssl rand -hex 32) >.env)
#   docker compose up -d
#
# Clients on the machine reach them at ports 7711, 7712 and 7713. Clients that follow HELLO must be in the same network,
# since the nodes tell each other's addresses there.
# For Sentinel mode on the machine, let them announce the published ports: DISQUE_ANNOUNCE=localhost docker compose up -d
# Then run disque --cluster on the machine too, because those addresses do not lead to the other nodes in a container.
name: disque

x-node: &node
  image: disque
  # The first service builds the image for all three, because Compose cannot build one name twice at once.
  pull_policy: never
  environment:
    - DISQUE_REQUIREPASS=${DISQUE_REQUIREPASS:?set the password of the clients, as the top of compose.yaml shows}
    - DISQUE_CLUSTER_SECRET=${DISQUE_CLUSTER_SECRET:?set the secret of the nodes, as the top of compose.yaml shows}
    # The login of the health check, if the user default is off.
    - DISQUE_USER=${DISQUE_HEALTH_USER:-}
    - DISQUE_PASSWORD=${DISQUE_HEALTH_PASSWORD:-}
  restart: unless-stopped
  stop_grace_period: 2m

services:
  disque-1:
    <<: *node
    build:
      context: ../../..
      dockerfile: utils/packaging/docker/Dockerfile
    hostname: disque-1
    ports: ["127.0.0.1:7711:7711"]
    volumes: ["disque-1:/var/lib/disque"]
    command: >-
      --appendonly yes --maxmemory 1gb --cluster-seeds disque-1:7711 disque-2:7711 disque-3:7711
      ${DISQUE_ANNOUNCE:+--cluster-announce-hostname ${DISQUE_ANNOUNCE} --cluster-announce-port 7711}
  disque-2:
    <<: *node
    hostname: disque-2
    ports: ["127.0.0.1:7712:7711"]
    volumes: ["disque-2:/var/lib/disque"]
    command: >-
      --appendonly yes --maxmemory 1gb --cluster-seeds disque-1:7711 disque-2:7711 disque-3:7711
      ${DISQUE_ANNOUNCE:+--cluster-announce-hostname ${DISQUE_ANNOUNCE} --cluster-announce-port 7712}
  disque-3:
    <<: *node
    hostname: disque-3
    ports: ["127.0.0.1:7713:7711"]
    volumes: ["disque-3:/var/lib/disque"]
    command: >-
      --appendonly yes --maxmemory 1gb --cluster-seeds disque-1:7711 disque-2:7711 disque-3:7711
      ${DISQUE_ANNOUNCE:+--cluster-announce-hostname ${DISQUE_ANNOUNCE} --cluster-announce-port 7713}

volumes:
  disque-1:
  disque-2:
  disque-3:
