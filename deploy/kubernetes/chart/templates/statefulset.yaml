{{- if not .Values.tls.enabled }}
{{- if not .Values.insecurePlaintext }}
{{- fail "choose --set tls.enabled=true, or --set insecurePlaintext=true, which gives full access to every pod that reaches the nodes" }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: {{ .Release.Name }}
spec:
  serviceName: {{ .Release.Name }}-headless
  replicas: {{ .Values.replicas }}
  # A new cluster is ready when all its nodes run: none waits for the one before it.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      # Without it, a pod that is deleted during a rollout can come back with the old specification.
      partition: 0
  selector:
    matchLabels:
      app.kubernetes.io/name: quorumlog
      app.kubernetes.io/instance: {{ .Release.Name }}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorumlog
        app.kubernetes.io/instance: {{ .Release.Name }}
    spec:
      {{- if .Values.serviceAccount.create }}
      serviceAccountName: {{ .Release.Name }}
      {{- end }}
      automountServiceAccountToken: false
      # Otherwise variables such as QUORUMLOG_PORT appear, which look like settings.
      enableServiceLinks: false
      # A week: preStop keeps the node running while another member is down. Otherwise a stop takes seconds.
      terminationGracePeriodSeconds: 604800
      # Lets preStop kill a node that ignores SIGTERM, which it could not do to process 1.
      shareProcessNamespace: true
      securityContext:
        runAsNonRoot: true
        runAsUser: 9650
        runAsGroup: 9650
        fsGroup: 9650
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          {{- if .Values.shareHosts }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: quorumlog
                    app.kubernetes.io/instance: {{ .Release.Name }}
          {{- else }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: quorumlog
                  app.kubernetes.io/instance: {{ .Release.Name }}
          {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: quorumlog
              app.kubernetes.io/instance: {{ .Release.Name }}
      {{- with .Values.pod }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      containers:
        - name: node
          image: {{ .Values.image }}
          {{- if .Values.s3.secret }}
          envFrom:
            - secretRef:
                name: {{ .Values.s3.secret | quote }}
          {{- end }}
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # The pod's name is the node's: quorumlog-0, quorumlog-1, ...
            - name: QUORUMLOG_NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: QUORUMLOG_CLUSTER
              value: {{ .Values.cluster | quote }}
            {{- if not .Values.settings.peers }}
            # The first three pods bootstrap the cluster.
            - name: QUORUMLOG_PEERS
              value: dns:{{ .Release.Name }}-headless:9651
            {{- end }}
            - name: QUORUMLOG_DATA
              value: /var/lib/quorumlog/node
            - name: QUORUMLOG_CLIENT__ADVERTISED
              value: $(QUORUMLOG_NODE_ID).{{ .Release.Name }}-headless.$(POD_NAMESPACE).svc:9650
            - name: QUORUMLOG_HTTP__LISTEN
              value: 0.0.0.0:9652
            - name: QUORUMLOG_WIRE__LISTEN
              value: 0.0.0.0:9653
            {{- if .Values.kafka.enabled }}
            - name: QUORUMLOG_KAFKA__LISTEN
              value: 0.0.0.0:9092
            - name: QUORUMLOG_KAFKA__ADVERTISED
              value: $(QUORUMLOG_NODE_ID).{{ .Release.Name }}-headless.$(POD_NAMESPACE).svc:9092
            {{- end }}
            {{- range $key, $value := .Values.settings }}
            - name: QUORUMLOG_{{ $key | upper | replace "." "__" }}
              {{- /* Helm reads every number as a float, and would print a large one as 1e+10. */}}
              value: {{ kindIs "float64" $value | ternary (toJson $value) $value | quote }}
            {{- end }}
            {{- if include "quorumlog.loginPort" . }}
            {{- if not (index .Values.settings "login.advertised") }}
            - name: QUORUMLOG_LOGIN__ADVERTISED
              value: $(QUORUMLOG_NODE_ID).{{ .Release.Name }}-headless.$(POD_NAMESPACE).svc:{{ include "quorumlog.loginPort" . }}
            {{- end }}
            {{- end }}
            {{- if .Values.insecurePlaintext }}
            - name: QUORUMLOG_INSECURE_PLAINTEXT
              value: "true"
            {{- end }}
            {{- if .Values.tls.enabled }}
            - name: QUORUMLOG_TLS__CERTIFICATE
              value: /etc/quorumlog/node/tls.crt
            - name: QUORUMLOG_TLS__KEY
              value: /etc/quorumlog/node/tls.key
            - name: QUORUMLOG_TLS__AUTHORITY
              value: /etc/quorumlog/node/ca.crt
            {{- end }}
            {{- if .Values.s3.endpoint }}
            - name: AWS_ENDPOINT_URL
              value: {{ .Values.s3.endpoint | quote }}
            {{- end }}
            {{- if .Values.s3.region }}
            - name: AWS_DEFAULT_REGION
              value: {{ .Values.s3.region | quote }}
            {{- end }}
            # For the CLI in this container: kubectl exec quorumlog-0 -- quorumlog cluster status
            - name: QUORUMLOG_SERVERS
              value: localhost:9650
            {{- if .Values.tls.enabled }}
            - name: QUORUMLOG_CA
              value: /etc/quorumlog/operator/ca.crt
            - name: QUORUMLOG_CERT
              value: /etc/quorumlog/operator/tls.crt
            - name: QUORUMLOG_CERT_KEY
              value: /etc/quorumlog/operator/tls.key
            {{- end }}
          ports:
            - name: grpc
              containerPort: 9650
            - name: peers
              containerPort: 9651
            - name: http
              containerPort: 9652
            - name: wire
              containerPort: 9653
            {{- if .Values.kafka.enabled }}
            - name: kafka
              containerPort: 9092
            {{- end }}
            {{- with include "quorumlog.loginPort" . }}
            - name: login
              containerPort: {{ . }}
            {{- end }}
          # A node that was killed reads the end of its log before it answers.
          startupProbe:
            httpGet:
              path: /livez
              port: http
              {{- if .Values.tls.enabled }}
              scheme: HTTPS
              {{- end }}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          livenessProbe:
            httpGet:
              path: /livez
              port: http
              {{- if .Values.tls.enabled }}
              scheme: HTTPS
              {{- end }}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: {{ .Values.livenessProbe.failureThreshold }}
            # A frozen node does not react to preStop or SIGTERM, and Kafka clients wait until it is killed.
            terminationGracePeriodSeconds: 1
          readinessProbe:
            httpGet:
              # A node with a full disk still serves reads, and the requests that free space.
              path: /readyz?exclude=disk_space
              port: http
              {{- if .Values.tls.enabled }}
              scheme: HTTPS
              {{- end }}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          lifecycle:
            preStop:
              exec:
                command:
                  - python3
                  - -ISc
                  - |
                    {{- .Files.Get "pre_stop.py" | trim | nindent 20 }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /var/lib/quorumlog
            - name: tmp
              mountPath: /tmp
            {{- if .Values.tls.enabled }}
            - name: node-certificate
              mountPath: /etc/quorumlog/node
              readOnly: true
            - name: operator-certificate
              mountPath: /etc/quorumlog/operator
              readOnly: true
            {{- end }}
      volumes:
        - name: tmp
          emptyDir:
            sizeLimit: 64Mi
        {{- if .Values.tls.enabled }}
        # Each pod has a key of its own, which never leaves its host. The driver replaces it in time.
        - name: node-certificate
          csi:
            driver: csi.cert-manager.io
            readOnly: true
            volumeAttributes:
              {{- if .Values.tls.issuer }}
              csi.cert-manager.io/issuer-name: {{ .Values.tls.issuer }}
              {{- else }}
              csi.cert-manager.io/issuer-name: {{ .Release.Name }}-authority
              {{- end }}
              csi.cert-manager.io/uri-sans: quorumlog://{{ .Values.cluster }}/node/${POD_NAME}
              csi.cert-manager.io/dns-names: >-
                ${POD_NAME}.{{ .Release.Name }}-headless,${POD_NAME}.{{ .Release.Name }}-headless.${POD_NAMESPACE}.svc,{{ .Release.Name }},{{ .Release.Name }}.${POD_NAMESPACE}.svc,localhost
              csi.cert-manager.io/key-usages: digital signature,server auth,client auth
              csi.cert-manager.io/key-algorithm: ECDSA
              csi.cert-manager.io/fs-group: "9650"
        # For the CLI in this container. It has all roles until the cluster has grants.
        - name: operator-certificate
          csi:
            driver: csi.cert-manager.io
            readOnly: true
            volumeAttributes:
              {{- if .Values.tls.issuer }}
              csi.cert-manager.io/issuer-name: {{ .Values.tls.issuer }}
              {{- else }}
              csi.cert-manager.io/issuer-name: {{ .Release.Name }}-authority
              {{- end }}
              csi.cert-manager.io/uri-sans: >-
                quorumlog://{{ .Values.cluster }}/client/operator,quorumlog://{{ .Values.cluster }}/role/produce,quorumlog://{{ .Values.cluster }}/role/consume,quorumlog://{{ .Values.cluster }}/role/admin,quorumlog://{{ .Values.cluster }}/role/redact,quorumlog://{{ .Values.cluster }}/role/describe
              csi.cert-manager.io/key-usages: digital signature,client auth
              csi.cert-manager.io/key-algorithm: ECDSA
              csi.cert-manager.io/fs-group: "9650"
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- if .Values.storage.class }}
        storageClassName: {{ .Values.storage.class }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
