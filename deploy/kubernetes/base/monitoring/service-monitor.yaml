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
