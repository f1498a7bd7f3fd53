{{- if .Values.serviceMonitor.enabled }}
# Prometheus scrapes every pod, ready or not.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  labels:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: {{ .Release.Name }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: quorumlog
      app.kubernetes.io/instance: {{ .Release.Name }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: http
      path: /metrics
      interval: 15s
      # The labels that the alerts and dashboards select. By default the cluster is NAMESPACE/RELEASE, because two
      # releases may give their clusters the same name. The instance is the node id.
      relabelings:
        - action: replace
          targetLabel: job
          replacement: quorumlog
        - action: replace
          targetLabel: cluster
          {{- if .Values.clusterLabel }}
          replacement: {{ .Values.clusterLabel | quote }}
          {{- else }}
          sourceLabels: [__meta_kubernetes_namespace, __meta_kubernetes_service_label_app_kubernetes_io_instance]
          separator: /
          {{- end }}
        - action: replace
          targetLabel: instance
          sourceLabels: [__meta_kubernetes_pod_name]
      {{- if .Values.tls.enabled }}
      scheme: https
      tlsConfig:
        serverName: {{ .Release.Name }}
        ca:
          secret:
            name: {{ .Release.Name }}-monitoring
            key: ca.crt
        cert:
          secret:
            name: {{ .Release.Name }}-monitoring
            key: tls.crt
        keySecret:
          name: {{ .Release.Name }}-monitoring
          key: tls.key
      {{- end }}
{{- if .Values.tls.enabled }}
---
# Without a client's certificate Prometheus would not see the metrics of topics.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ .Release.Name }}-monitoring
  labels:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: {{ .Release.Name }}
spec:
  secretName: {{ .Release.Name }}-monitoring
  commonName: monitoring
  uris:
    - quorumlog://{{ .Values.cluster }}/client/monitoring
    - quorumlog://{{ .Values.cluster }}/role/describe
  usages: [digital signature, client auth]
  privateKey:
    algorithm: ECDSA
    size: 256
  issuerRef:
    {{- if .Values.tls.issuer }}
    name: {{ .Values.tls.issuer }}
    {{- else }}
    name: {{ .Release.Name }}-authority
    {{- end }}
    kind: Issuer
{{- end }}
{{- end }}
