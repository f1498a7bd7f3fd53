# Three nodes on one machine, each with a volume, and ports on loopback for clients, Kafka clients and HTTP.
#
# `docker compose up` in the repository's root starts them: see docs/operate/compose.md. Do not add a `name` here: volumes
# are named after the project, and existing clusters run as both `deploy` and `quorumlog`.
#
# Each node advertises its name in this network (n1:9650). Clients on the host arrive at other ports of the container,
# where the node advertises the published ones.
# Kafka clients connect to localhost:9092 from the host, and to n1:9092 from a container in this network. A node has
# a listener for each, because a Kafka client connects to the addresses that the brokers advertise.
# Status pages, probes and metrics are at http://localhost:9652, 9662 and 9672. These ports also read and write
# records (docs/use/http.md), so they are open on loopback only.
# The nodes run without TLS (QUORUMLOG_INSECURE_PLAINTEXT), so every container in this network has full access. Add only
# those that you trust, and turn on TLS before you publish a port beyond loopback: see docs/reference/security.md.

x-node: &node
  # The tag changes with the version and with the settings below, which an older image would refuse.
  image: ${QUORUMLOG_IMAGE:-quorumlog:0.10.0-4aad385a}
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

# Every node setting, from .env or the shell. A name without a value is passed only if it is set there.
# `make generate` writes this list: see tools/generate/compose.py.
x-environment: &environment
  QUORUMLOG_CLUSTER: ${QUORUMLOG_CLUSTER:-compose}
  QUORUMLOG_PEERS: ${QUORUMLOG_PEERS:-n1=n1:9651,n2=n2:9651,n3=n3:9651}
  QUORUMLOG_CLIENT__LISTEN: ${QUORUMLOG_CLIENT__LISTEN:-0.0.0.0:9650}
  QUORUMLOG_CLIENT__EXTERNAL_LISTEN: ${QUORUMLOG_CLIENT__EXTERNAL_LISTEN:-0.0.0.0:19650}
  QUORUMLOG_PEER__LISTEN: ${QUORUMLOG_PEER__LISTEN:-0.0.0.0:9651}
  QUORUMLOG_PEER__ADVERTISED:
  QUORUMLOG_HTTP__LISTEN: ${QUORUMLOG_HTTP__LISTEN:-0.0.0.0:9652}
  QUORUMLOG_WIRE__LISTEN: ${QUORUMLOG_WIRE__LISTEN:-0.0.0.0:9653}
  QUORUMLOG_WIRE__ADVERTISED:
  QUORUMLOG_WIRE__EXTERNAL_LISTEN: ${QUORUMLOG_WIRE__EXTERNAL_LISTEN:-0.0.0.0:19653}
  QUORUMLOG_HTTP__RECORDS: ${QUORUMLOG_HTTP__RECORDS:-true}
  QUORUMLOG_HTTP__ORIGINS:
  QUORUMLOG_HTTP__HOSTS: ${QUORUMLOG_HTTP__HOSTS:-quorumlog}
  QUORUMLOG_KAFKA__LISTEN: ${QUORUMLOG_KAFKA__LISTEN:-0.0.0.0:9092,0.0.0.0:19092}
  QUORUMLOG_KAFKA__RACK:
  QUORUMLOG_KAFKA__VALIDATE_RECORDS:
  QUORUMLOG_KAFKA__MAX_TRANSACTION_TIMEOUT:
  QUORUMLOG_KAFKA__GROUP_SESSION_TIMEOUT:
  QUORUMLOG_KAFKA__SASL_PLAINTEXT:
  QUORUMLOG_KAFKA__AUTO_CREATE_TOPICS: ${QUORUMLOG_KAFKA__AUTO_CREATE_TOPICS:-true}
  QUORUMLOG_KAFKA__DEFAULT_PARTITIONS:
  QUORUMLOG_RAFT__ELECTION_TIMEOUT_MIN:
  QUORUMLOG_RAFT__ELECTION_TIMEOUT_MAX:
  QUORUMLOG_RAFT__HEARTBEAT:
  QUORUMLOG_LOG__SEGMENT_BYTES:
  QUORUMLOG_LOG__SEGMENT_ENTRIES:
  QUORUMLOG_LOG__RETENTION_BYTES:
  QUORUMLOG_LOG__RETENTION_AGE:
  QUORUMLOG_LOG__RECLAIM_WITHIN:
  QUORUMLOG_LOG__REPLAY_BYTES:
  QUORUMLOG_LOG__CLEAN_UNDO:
  QUORUMLOG_LOG__SCRUB_MB_PER_S:
  QUORUMLOG_LOG__CLEAN_MB_PER_S:
  QUORUMLOG_LOG__SCRUB_PERIOD:
  QUORUMLOG_TIERING__GRACE_PERIOD:
  QUORUMLOG_ENCRYPTION__KEY_FILE:
  QUORUMLOG_ENCRYPTION__KEY_COMMAND:
  QUORUMLOG_LIMITS__MEMORY:
  QUORUMLOG_LIMITS__RECORD_BYTES:
  QUORUMLOG_LIMITS__BATCH_BYTES:
  QUORUMLOG_LIMITS__CONCURRENT_CALLS:
  QUORUMLOG_LIMITS__CONNECTIONS:
  QUORUMLOG_LIMITS__WRITE_TIMEOUT:
  QUORUMLOG_LIMITS__PRODUCE_TIMEOUT:
  QUORUMLOG_LIMITS__SHUTDOWN_GRACE:
  QUORUMLOG_TLS__CERTIFICATE:
  QUORUMLOG_TLS__KEY:
  QUORUMLOG_TLS__AUTHORITY:
  QUORUMLOG_INSECURE_PLAINTEXT: ${QUORUMLOG_INSECURE_PLAINTEXT:-true}
  QUORUMLOG_PIN_FEATURE_LEVEL:
  QUORUMLOG_AUTHORIZATION__GRANTS:
  QUORUMLOG_LOGIN__LISTEN:
  QUORUMLOG_LOGIN__ADVERTISED:
  QUORUMLOG_LOGGING__LEVEL:
  QUORUMLOG_LOGGING__FORMAT:
  QUORUMLOG_LOGGING__AUDIT:
  QUORUMLOG_LOGGING__AUDIT_TOPIC_BYTES:
  # Each node has its own volume, id and addresses. It logs a warning if one of these is set.
  QUORUMLOG_IGNORED: >-
    QUORUMLOG_NODE_ID=${QUORUMLOG_NODE_ID:-}
    QUORUMLOG_DATA=${QUORUMLOG_DATA:-}
    QUORUMLOG_CLIENT__ADVERTISED=${QUORUMLOG_CLIENT__ADVERTISED:-}
    QUORUMLOG_CLIENT__EXTERNAL=${QUORUMLOG_CLIENT__EXTERNAL:-}
    QUORUMLOG_WIRE__EXTERNAL=${QUORUMLOG_WIRE__EXTERNAL:-}
    QUORUMLOG_HTTP__ADVERTISED=${QUORUMLOG_HTTP__ADVERTISED:-}
    QUORUMLOG_KAFKA__ADVERTISED=${QUORUMLOG_KAFKA__ADVERTISED:-}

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
