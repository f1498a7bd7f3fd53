# Made by tools/generate_kubernetes.py from chart/templates/service-monitor.yaml.
# Prometheus scrapes every pod, ready or not.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: quorumlog
  labels:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: quorumlog
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: quorumlog
      app.kubernetes.io/instance: quorumlog
      app.kubernetes.io/component: nodes
  endpoints:
    - port: http
      path: /metrics
      interval: 15s
      scheme: https
      tlsConfig:
        serverName: quorumlog
        ca:
          secret:
            name: quorumlog-monitoring
            key: ca.crt
        cert:
          secret:
            name: quorumlog-monitoring
            key: tls.crt
        keySecret:
          name: quorumlog-monitoring
          key: tls.key
---
# Without a client's certificate Prometheus would not see the metrics of topics.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: quorumlog-monitoring
  labels:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: quorumlog
spec:
  secretName: quorumlog-monitoring
  commonName: monitoring
  uris:
    - quorumlog://quorumlog/client/monitoring
    - quorumlog://quorumlog/role/consume
  usages: [digital signature, client auth]
  privateKey:
    algorithm: ECDSA
    size: 256
  issuerRef:
    name: quorumlog-authority
    kind: Issuer
