# Three nodes on one machine, to try a cluster. They have no TLS and no logins.
#
#   docker compose -f tuning/packaging/container/compose.yaml up -d --wait
#
# Programs on the host connect to localhost:9092, 9093 and 9094, and other services of this file to corelog-1:29092.
# The native listeners are at localhost:9192 to 9194, and the status pages at localhost:9644 to 9646.
name: corelog

x-node: &node
  image: localhost/corelog
  restart: on-failure
  # A node drains for 60 s at most.
  stop_grace_period: 75s
  read_only: true
  cap_drop: [ALL]
  healthcheck:
    test: [CMD, corelog, ready]
    interval: 5s
    start_period: 60s
  environment:
    CORELOG_JOIN: corelog-1:9292,corelog-2:9292,corelog-3:9292
    CORELOG_INSECURE: "true"
    # With one core, a node fits into a memory limit of 1 GiB.
    CORELOG_CORES: "1"
    CORELOG_KAFKA__LISTEN: INSIDE://0.0.0.0:29092,OUTSIDE://0.0.0.0:9092
    # A container may get another address while it runs.
    CORELOG_PEERS__LISTEN: 0.0.0.0:9292
    CORELOG_HTTP__LISTEN: 0.0.0.0:9644
    CORELOG_NATIVE__ADVERTISE: localhost

services:
  corelog-1:
    <<: *node
    command:
      - serve
      - --node-id=1
      - --advertise-kafka=INSIDE://corelog-1:29092,OUTSIDE://localhost:9092
      - --listen-native=0.0.0.0:9192
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:9192:9192", "127.0.0.1:9644:9644"]
    volumes: ["data-1:/var/lib/corelog"]
  corelog-2:
    <<: *node
    command:
      - serve
      - --node-id=2
      - --advertise-kafka=INSIDE://corelog-2:29092,OUTSIDE://localhost:9093
      - --listen-native=0.0.0.0:9193
    ports: ["127.0.0.1:9093:9092", "127.0.0.1:9193:9193", "127.0.0.1:9645:9644"]
    volumes: ["data-2:/var/lib/corelog"]
  corelog-3:
    <<: *node
    command:
      - serve
      - --node-id=3
      - --advertise-kafka=INSIDE://corelog-3:29092,OUTSIDE://localhost:9094
      - --listen-native=0.0.0.0:9194
    ports: ["127.0.0.1:9094:9092", "127.0.0.1:9194:9194", "127.0.0.1:9646:9644"]
    volumes: ["data-3:/var/lib/corelog"]

volumes:
  data-1:
  data-2:
  data-3:
