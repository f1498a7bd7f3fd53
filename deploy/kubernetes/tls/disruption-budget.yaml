# Made by tools/generate_kubernetes.py from chart/templates/disruption-budget.yaml.
# When hosts are drained, only one pod is evicted at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorumlog
  labels:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: quorumlog
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: quorumlog
      app.kubernetes.io/instance: quorumlog
