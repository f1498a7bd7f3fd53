# Only nodes of this cluster reach the peer port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: {{ .Release.Name }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: quorumlog
      app.kubernetes.io/instance: {{ .Release.Name }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: grpc
        - port: http
        - port: wire
        {{- if .Values.kafka.enabled }}
        - port: kafka
        {{- end }}
        {{- if include "quorumlog.loginPort" . }}
        - port: login
        {{- end }}
    - ports:
        - port: peers
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: quorumlog
              app.kubernetes.io/instance: {{ .Release.Name }}
