# Three nodes on one machine, each with a volume, and ports on loopback for clients, Kafka clients and HTTP.
#
# `docker compose up` in the repository's root starts them: see docs/how-to/compose.md. Do not add a `name` here: volumes
# are named after the project, and existing clusters run as both `deploy` and `quorumlog`.
#
# Each node advertises its name in this network (n1:9650). Clients on the host arrive at other ports of the container,
# where the node advertises the published ones.
# Kafka clients connect to localhost:9092 from the host, and to n1:9092 from a container in this network. A node has
# a listener for each, because a Kafka client connects to the addresses that the brokers advertise.
# Status pages, probes and metrics are at http://localhost:9652, 9662 and 9672. These ports also read and write
# records (docs/how-to/http.md), so they are open on loopback only.
# Without TLS (docs/security.md), every container in this network has full access: add only those that you trust.

x-node: &node
  # The tag changes with the version and with the settings below, which an older image would refuse.
  image: ${QUORUMLOG_IMAGE:-quorumlog:0.6.0-09d94703}
  restart: unless-stopped
  # To stop, a node transfers leadership, finishes its requests and syncs. That takes less than a second, unless the
  # disk is slow.
  stop_grace_period: 60s
  networks:
    default:
      aliases: [quorumlog]  # resolves to all running nodes, for gRPC and HTTP clients that take only one name
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck:
    test: [CMD, python3, -I, -S, /opt/quorumlog/healthcheck.py]
    interval: 5s
    timeout: 5s
    retries: 3
    start_period: 30s

x-environment: &environment
  QUORUMLOG_CLUSTER: ${QUORUMLOG_CLUSTER:-compose}
  QUORUMLOG_HTTP__LISTEN: 0.0.0.0:9652
  QUORUMLOG_HTTP__RECORDS: "true"
  QUORUMLOG_HTTP__HOSTS: quorumlog
  QUORUMLOG_WIRE__LISTEN: 0.0.0.0:9653
  QUORUMLOG_CLIENT__EXTERNAL_LISTEN: 0.0.0.0:19650
  QUORUMLOG_WIRE__EXTERNAL_LISTEN: 0.0.0.0:19653
  QUORUMLOG_KAFKA__LISTEN: 0.0.0.0:9092,0.0.0.0:19092
  QUORUMLOG_KAFKA__AUTO_CREATE_TOPICS: "true"
  QUORUMLOG_PEERS: n1=n1:9651,n2=n2:9651,n3=n3:9651

services:
  n1:
    <<: *node
    # Only n1 builds or pulls the image, which all nodes share: concurrent builds of one tag conflict.
    build:
      context: ..
      dockerfile: deploy/Dockerfile
      args:
        BASE: ${QUORUMLOG_BASE:-python:3.12-slim}
    environment:
      <<: *environment
      QUORUMLOG_NODE_ID: n1
      QUORUMLOG_CLIENT__ADVERTISED: n1:9650
      QUORUMLOG_CLIENT__EXTERNAL: localhost:${QUORUMLOG_PORT_N1:-9650}
      QUORUMLOG_WIRE__EXTERNAL: localhost:${QUORUMLOG_WIRE_PORT_N1:-9653}
      QUORUMLOG_HTTP__ADVERTISED: localhost:${QUORUMLOG_HTTP_PORT_N1:-9652}
      QUORUMLOG_KAFKA__ADVERTISED: n1:9092,localhost:${QUORUMLOG_KAFKA_PORT_N1:-9092}
    volumes: ["n1:/var/lib/quorumlog"]
    ports:
      - "127.0.0.1:${QUORUMLOG_PORT_N1:-9650}:19650"
      - "127.0.0.1:${QUORUMLOG_WIRE_PORT_N1:-9653}:19653"
      - "127.0.0.1:${QUORUMLOG_HTTP_PORT_N1:-9652}:9652"
      - "127.0.0.1:${QUORUMLOG_KAFKA_PORT_N1:-9092}:19092"

  n2:
    <<: *node
    pull_policy: never
    environment:
      <<: *environment
      QUORUMLOG_NODE_ID: n2
      QUORUMLOG_CLIENT__ADVERTISED: n2:9650
      QUORUMLOG_CLIENT__EXTERNAL: localhost:${QUORUMLOG_PORT_N2:-9660}
      QUORUMLOG_WIRE__EXTERNAL: localhost:${QUORUMLOG_WIRE_PORT_N2:-9663}
      QUORUMLOG_HTTP__ADVERTISED: localhost:${QUORUMLOG_HTTP_PORT_N2:-9662}
      QUORUMLOG_KAFKA__ADVERTISED: n2:9092,localhost:${QUORUMLOG_KAFKA_PORT_N2:-9093}
    volumes: ["n2:/var/lib/quorumlog"]
    ports:
      - "127.0.0.1:${QUORUMLOG_PORT_N2:-9660}:19650"
      - "127.0.0.1:${QUORUMLOG_WIRE_PORT_N2:-9663}:19653"
      - "127.0.0.1:${QUORUMLOG_HTTP_PORT_N2:-9662}:9652"
      - "127.0.0.1:${QUORUMLOG_KAFKA_PORT_N2:-9093}:19092"

  n3:
    <<: *node
    pull_policy: never
    environment:
      <<: *environment
      QUORUMLOG_NODE_ID: n3
      QUORUMLOG_CLIENT__ADVERTISED: n3:9650
      QUORUMLOG_CLIENT__EXTERNAL: localhost:${QUORUMLOG_PORT_N3:-9670}
      QUORUMLOG_WIRE__EXTERNAL: localhost:${QUORUMLOG_WIRE_PORT_N3:-9673}
      QUORUMLOG_HTTP__ADVERTISED: localhost:${QUORUMLOG_HTTP_PORT_N3:-9672}
      QUORUMLOG_KAFKA__ADVERTISED: n3:9092,localhost:${QUORUMLOG_KAFKA_PORT_N3:-9094}
    volumes: ["n3:/var/lib/quorumlog"]
    ports:
      - "127.0.0.1:${QUORUMLOG_PORT_N3:-9670}:19650"
      - "127.0.0.1:${QUORUMLOG_WIRE_PORT_N3:-9673}:19653"
      - "127.0.0.1:${QUORUMLOG_HTTP_PORT_N3:-9672}:9652"
      - "127.0.0.1:${QUORUMLOG_KAFKA_PORT_N3:-9094}:19092"

volumes:
  n1:
  n2:
  n3:
