# Three nodes on one machine, to try a cluster. They have no TLS and no logins.
#
#   docker compose -f tuning/packaging/container/compose.yaml up -d
#
# Programs on the host connect to localhost:9092, 9093 and 9094, and other services of this file to corelog-1:29092.
name: corelog

x-node: &node
  image: localhost/corelog
  restart: on-failure
  # A node drains for 60 s at most.
  stop_grace_period: 75s
  read_only: true
  cap_drop: [ALL]
  healthcheck:
    test: [CMD, corelog, cluster, info, -b, "localhost:29092"]
    interval: 10s
    start_period: 60s
  environment:
    CORELOG_JOIN: corelog-1:9292,corelog-2:9292,corelog-3:9292
    CORELOG_INSECURE: "true"
    # Each core may take 600 MiB.
    CORELOG_CORES: "1"
    CORELOG_KAFKA__LISTEN: INSIDE://0.0.0.0:29092,OUTSIDE://0.0.0.0:9092

services:
  corelog-1:
    <<: *node
    command: [serve, --node-id, "1", --advertise-kafka, "INSIDE://corelog-1:29092,OUTSIDE://localhost:9092"]
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["data-1:/var/lib/corelog"]
  corelog-2:
    <<: *node
    command: [serve, --node-id, "2", --advertise-kafka, "INSIDE://corelog-2:29092,OUTSIDE://localhost:9093"]
    ports: ["127.0.0.1:9093:9092"]
    volumes: ["data-2:/var/lib/corelog"]
  corelog-3:
    <<: *node
    command: [serve, --node-id, "3", --advertise-kafka, "INSIDE://corelog-3:29092,OUTSIDE://localhost:9094"]
    ports: ["127.0.0.1:9094:9092"]
    volumes: ["data-3:/var/lib/corelog"]

volumes:
  data-1:
  data-2:
  data-3:
