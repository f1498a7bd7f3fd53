# Made by tools/generate_kubernetes.py from chart/templates/network-policy.yaml.
# Only nodes of this cluster reach the peer port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: quorumlog
  labels:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: quorumlog
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: quorumlog
      app.kubernetes.io/instance: quorumlog
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: grpc
        - port: http
        - port: wire
    - ports:
        - port: peers
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: quorumlog
              app.kubernetes.io/instance: quorumlog
