{{- if .Values.tls.enabled }}
{{- if not .Values.tls.issuer }}
# The authority that signs the certificates of this cluster's nodes and clients, and no others.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ .Release.Name }}-root
  labels:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: {{ .Release.Name }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ .Release.Name }}-authority
  labels:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: {{ .Release.Name }}
spec:
  secretName: {{ .Release.Name }}-authority
  commonName: {{ .Release.Name }}-authority
  isCA: true
  duration: 87600h
  privateKey:
    algorithm: ECDSA
    size: 256
    # By default, a renewal replaces the key, and old and new certificates would not trust each other.
    rotationPolicy: Never
  issuerRef:
    name: {{ .Release.Name }}-root
    kind: Issuer
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ .Release.Name }}-authority
  labels:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: {{ .Release.Name }}
spec:
  ca:
    secretName: {{ .Release.Name }}-authority
{{- end }}
{{- end }}
