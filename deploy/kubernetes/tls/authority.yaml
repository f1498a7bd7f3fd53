# Made by tools/generate_kubernetes.py from chart/templates/authority.yaml.
# The authority that signs the certificates of this cluster's nodes and clients, and no others.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: quorumlog-root
  labels:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: quorumlog
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: quorumlog-authority
  labels:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: quorumlog
spec:
  secretName: quorumlog-authority
  commonName: quorumlog-authority
  isCA: true
  duration: 87600h
  privateKey:
    algorithm: ECDSA
    size: 256
  issuerRef:
    name: quorumlog-root
    kind: Issuer
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: quorumlog-authority
  labels:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: quorumlog
spec:
  ca:
    secretName: quorumlog-authority
