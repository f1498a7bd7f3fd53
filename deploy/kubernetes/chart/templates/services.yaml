# The pods' names in the DNS: quorumlog-0.quorumlog-headless. Nodes have to find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-headless
  labels:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: {{ .Release.Name }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: {{ .Release.Name }}
  ports:
    - name: grpc
      port: 9650
      targetPort: grpc
    - name: peers
      port: 9651
      targetPort: peers
    - name: http
      port: 9652
      targetPort: http
    - name: wire
      port: 9653
      targetPort: wire
    {{- if .Values.kafka.enabled }}
    - name: kafka
      port: 9092
      targetPort: kafka
    {{- end }}
    {{- with include "quorumlog.loginPort" . }}
    - name: login
      port: {{ . }}
      targetPort: login
    {{- end }}
---
# Any node that is ready. A client that has reached one finds the others by itself.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: {{ .Release.Name }}
    app.kubernetes.io/component: clients
spec:
  selector:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: {{ .Release.Name }}
  ports:
    - name: grpc
      port: 9650
      targetPort: grpc
    - name: http
      port: 9652
      targetPort: http
    - name: wire
      port: 9653
      targetPort: wire
    {{- if .Values.kafka.enabled }}
    - name: kafka
      port: 9092
      targetPort: kafka
    {{- end }}
    {{- with include "quorumlog.loginPort" . }}
    - name: login
      port: {{ . }}
      targetPort: login
    {{- end }}
