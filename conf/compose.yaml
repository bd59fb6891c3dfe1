# A cluster of three on one machine, at 127.0.0.1:7001 to 7003. docs/DEPLOYING.md says how to look after it.
#
# No password is in this file: Compose reads both secrets from conf/.env, and refuses to start without them.
#   printf 'GRAMME_PASSWORD=%s\nGRAMME_CLUSTER_SECRET=%s\n' $(openssl rand -hex 24) $(openssl rand -hex 24) > conf/.env
#   chmod 600 conf/.env
#   docker compose -f conf/compose.yaml up --build --wait
name: gramme

x-node: &node
  build: ..
  # What all nodes are told. Each adds its name: a node that returns with an empty volume replaces the member of that name.
  entrypoint:
    - gramme-server
    - conf/container.conf
    # Clients outside can't reach the addresses that CLUSTER tells, and some libraries ask for them by themselves.
    - --cluster-commands
    - "no"
    # The durable profile: two nodes have a write on disk before its reply, and a node that is alone serves no keys.
    - --appendfsync
    - always
    - --write-min-nodes
    - "2"
    - --read-min-nodes
    - "2"
    # For Sentinel clients in this network, add --sentinel-master-name and --sentinel-port 26379 (docs/reference/OTHER-CLIENTS.md).
    # The alias below, which has the addresses of all nodes. The seeds stay the same at any number of nodes.
    - --cluster-seeds
    - gramme:16379
    # One name stands for all nodes, so this says how many it takes to found the cluster. Fewer with empty volumes wait.
    - --cluster-founders
    - "3"
    - --cluster-auto-join
    - "yes"
    # If the password is missing by mistake, clients are refused.
    - --protected-mode
    - "yes"
  environment:
    # The server reads its secrets here, because all users of the machine can see arguments.
    GRAMME_CLUSTER_SECRET: ${GRAMME_CLUSTER_SECRET:?put it into conf/.env, as the first lines of compose.yaml show}
    REDIS_PASSWORD: ${GRAMME_PASSWORD:?put it into conf/.env, as the first lines of compose.yaml show}
    # For the operator's tool: `docker compose exec gramme-1 gramme status`.
    GRAMME_PASSWORD: ${GRAMME_PASSWORD}
  networks:
    default:
      aliases: [gramme]
  # Healthy means that the node serves and has its data, so `up --wait` and `depends_on` wait for that.
  healthcheck:
    test: [CMD, gramme, ping, --ready]
    interval: 5s
    timeout: 5s
    start_period: 10m
  restart: unless-stopped
  stop_grace_period: 1m
  # The server fits itself into this. What does not fit is read from the volume.
  mem_limit: 1g
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]

services:
  gramme-1:
    <<: *node
    command: [--cluster-announce-hostname, gramme-1]
    ports: ["127.0.0.1:7001:6379"]
    volumes: ["data-1:/data"]
  gramme-2:
    <<: *node
    command: [--cluster-announce-hostname, gramme-2]
    ports: ["127.0.0.1:7002:6379"]
    volumes: ["data-2:/data"]
  gramme-3:
    <<: *node
    command: [--cluster-announce-hostname, gramme-3]
    ports: ["127.0.0.1:7003:6379"]
    volumes: ["data-3:/data"]

volumes:
  data-1:
  data-2:
  data-3:
