{{/* The port of the setting login.listen; empty if it is not set. */}}
{{- define "quorumlog.loginPort" -}}
{{- index .Values.settings "login.listen" | default "" | toString | splitList ":" | last -}}
{{- end -}}
