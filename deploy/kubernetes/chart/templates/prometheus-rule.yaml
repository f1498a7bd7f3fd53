{{- if (.Values.prometheusRule).enabled }}
# The rules select only this release's cluster, so several releases can install them in one Prometheus.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  labels:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: {{ .Release.Name }}
    {{- with .Values.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- .Files.Get "quorumlog.rules.yml" | replace "NAMESPACE/RELEASE" (.Values.clusterLabel | default (printf "%s/%s" .Release.Namespace .Release.Name)) | nindent 2 }}
{{- end }}
