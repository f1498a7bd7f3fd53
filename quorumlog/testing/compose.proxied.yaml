# For ComposeCluster(proxied=True): the nodes tell clients on the host the addresses of a proxy, which forwards to the
# published ports. The label keeps the published client port for the fixture's own calls.
services:
  n1:
    labels:
      quorumlog.testing.published: localhost:${QUORUMLOG_PORT_N1}
    environment:
      QUORUMLOG_HTTP__RECORDS: ${QUORUMLOG_HTTP__RECORDS:-true}
      QUORUMLOG_CLIENT__EXTERNAL: ${QUORUMLOG_CLIENT_PROXY_N1}
      QUORUMLOG_WIRE__EXTERNAL: ${QUORUMLOG_WIRE_PROXY_N1}
      QUORUMLOG_HTTP__ADVERTISED: ${QUORUMLOG_HTTP_PROXY_N1}
      QUORUMLOG_KAFKA__ADVERTISED: n1:9092,${QUORUMLOG_KAFKA_PROXY_N1}
  n2:
    labels:
      quorumlog.testing.published: localhost:${QUORUMLOG_PORT_N2}
    environment:
      QUORUMLOG_HTTP__RECORDS: ${QUORUMLOG_HTTP__RECORDS:-true}
      QUORUMLOG_CLIENT__EXTERNAL: ${QUORUMLOG_CLIENT_PROXY_N2}
      QUORUMLOG_WIRE__EXTERNAL: ${QUORUMLOG_WIRE_PROXY_N2}
      QUORUMLOG_HTTP__ADVERTISED: ${QUORUMLOG_HTTP_PROXY_N2}
      QUORUMLOG_KAFKA__ADVERTISED: n2:9092,${QUORUMLOG_KAFKA_PROXY_N2}
  n3:
    labels:
      quorumlog.testing.published: localhost:${QUORUMLOG_PORT_N3}
    environment:
      QUORUMLOG_HTTP__RECORDS: ${QUORUMLOG_HTTP__RECORDS:-true}
      QUORUMLOG_CLIENT__EXTERNAL: ${QUORUMLOG_CLIENT_PROXY_N3}
      QUORUMLOG_WIRE__EXTERNAL: ${QUORUMLOG_WIRE_PROXY_N3}
      QUORUMLOG_HTTP__ADVERTISED: ${QUORUMLOG_HTTP_PROXY_N3}
      QUORUMLOG_KAFKA__ADVERTISED: n3:9092,${QUORUMLOG_KAFKA_PROXY_N3}
