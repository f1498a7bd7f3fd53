# Admits only labelled pods. A pod in another namespace needs the label on that namespace, too.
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
      from:
        - podSelector:
            matchLabels:
              {{ .Release.Name }}-client: "true"
        - namespaceSelector:
            matchLabels:
              {{ .Release.Name }}-client: "true"
          podSelector:
            matchLabels:
              {{ .Release.Name }}-client: "true"
    - ports:
        - port: http
      from:
        - podSelector:
            matchLabels:
              {{ .Release.Name }}-monitoring: "true"
        - namespaceSelector:
            matchLabels:
              {{ .Release.Name }}-monitoring: "true"
          podSelector:
            matchLabels:
              {{ .Release.Name }}-monitoring: "true"
    # The nodes reach each other on all ports. No other pod reaches the peer port.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: quorumlog
              app.kubernetes.io/instance: {{ .Release.Name }}
