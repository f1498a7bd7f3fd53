# Turns on TLS, and the login port for passwords and tokens. docs/operate/compose.md shows how to fill ./certs.
#
#   docker compose -f compose.yaml -f deploy/compose.tls.yaml up --wait
#
# The paths are relative to the first compose file. A node gets only its own key and that of the client `admin`, for the
# CLI in its container. It never gets the CA's key.

x-environment: &environment
  QUORUMLOG_INSECURE_PLAINTEXT: ${QUORUMLOG_INSECURE_PLAINTEXT:-false}
  QUORUMLOG_TLS__AUTHORITY: /etc/quorumlog/admin/ca.pem
  QUORUMLOG_LOGIN__LISTEN: 0.0.0.0:9654
  QUORUMLOG_CA: /etc/quorumlog/admin/ca.pem
  QUORUMLOG_CERT: /etc/quorumlog/admin/client-admin.pem
  QUORUMLOG_CERT_KEY: /etc/quorumlog/admin/client-admin.key

# Directories are mounted, not files, so that the nodes see a certificate that replaces another. With the short syntax,
# the engine would create a missing directory for root.
x-admin: &admin {type: bind, source: ./certs/admin, target: /etc/quorumlog/admin, read_only: true}

services:
  n1:
    environment:
      <<: *environment
      QUORUMLOG_TLS__CERTIFICATE: /etc/quorumlog/node/node-n1.pem
      QUORUMLOG_TLS__KEY: /etc/quorumlog/node/node-n1.key
      QUORUMLOG_LOGIN__ADVERTISED: localhost:${QUORUMLOG_LOGIN_PORT_N1:-9654}
    volumes:
      - *admin
      - {type: bind, source: ./certs/n1, target: /etc/quorumlog/node, read_only: true}
    ports: ["127.0.0.1:${QUORUMLOG_LOGIN_PORT_N1:-9654}:9654"]

  n2:
    environment:
      <<: *environment
      QUORUMLOG_TLS__CERTIFICATE: /etc/quorumlog/node/node-n2.pem
      QUORUMLOG_TLS__KEY: /etc/quorumlog/node/node-n2.key
      QUORUMLOG_LOGIN__ADVERTISED: localhost:${QUORUMLOG_LOGIN_PORT_N2:-9664}
    volumes:
      - *admin
      - {type: bind, source: ./certs/n2, target: /etc/quorumlog/node, read_only: true}
    ports: ["127.0.0.1:${QUORUMLOG_LOGIN_PORT_N2:-9664}:9654"]

  n3:
    environment:
      <<: *environment
      QUORUMLOG_TLS__CERTIFICATE: /etc/quorumlog/node/node-n3.pem
      QUORUMLOG_TLS__KEY: /etc/quorumlog/node/node-n3.key
      QUORUMLOG_LOGIN__ADVERTISED: localhost:${QUORUMLOG_LOGIN_PORT_N3:-9674}
    volumes:
      - *admin
      - {type: bind, source: ./certs/n3, target: /etc/quorumlog/node, read_only: true}
    ports: ["127.0.0.1:${QUORUMLOG_LOGIN_PORT_N3:-9674}:9654"]
