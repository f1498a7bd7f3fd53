# Made by tools/generate_kubernetes.py from chart/templates/statefulset.yaml.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorumlog
  labels:
    app.kubernetes.io/name: quorumlog
    app.kubernetes.io/instance: quorumlog
spec:
  serviceName: quorumlog-headless
  replicas: 3
  # A new cluster is ready when all its nodes run: none waits for the one before it.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: quorumlog
      app.kubernetes.io/instance: quorumlog
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorumlog
        app.kubernetes.io/instance: quorumlog
    spec:
      automountServiceAccountToken: false
      # Otherwise variables such as QUORUMLOG_PORT appear, which look like settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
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
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: quorumlog
                  app.kubernetes.io/instance: quorumlog
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: quorumlog
              app.kubernetes.io/instance: quorumlog
      containers:
        - name: node
          image: quorumlog:0.3.0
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
              value: "quorumlog"
            # The first three pods bootstrap the cluster.
            - name: QUORUMLOG_PEERS
              value: dns:quorumlog-headless:9651
            - name: QUORUMLOG_DATA
              value: /var/lib/quorumlog/node
            - name: QUORUMLOG_CLIENT__ADVERTISED
              value: $(QUORUMLOG_NODE_ID).quorumlog-headless.$(POD_NAMESPACE).svc:9650
            - name: QUORUMLOG_HTTP__LISTEN
              value: 0.0.0.0:9652
            - name: QUORUMLOG_WIRE__LISTEN
              value: 0.0.0.0:9653
            - name: QUORUMLOG_TLS__CERTIFICATE
              value: /etc/quorumlog/node/tls.crt
            - name: QUORUMLOG_TLS__KEY
              value: /etc/quorumlog/node/tls.key
            - name: QUORUMLOG_TLS__AUTHORITY
              value: /etc/quorumlog/node/ca.crt
            # For the CLI in this container: kubectl exec quorumlog-0 -- quorumlog cluster status
            - name: QUORUMLOG_SERVERS
              value: localhost:9650
            - name: QUORUMLOG_CA
              value: /etc/quorumlog/operator/ca.crt
            - name: QUORUMLOG_CERT
              value: /etc/quorumlog/operator/tls.crt
            - name: QUORUMLOG_CERT_KEY
              value: /etc/quorumlog/operator/tls.key
          ports:
            - name: grpc
              containerPort: 9650
            - name: peers
              containerPort: 9651
            - name: http
              containerPort: 9652
            - name: wire
              containerPort: 9653
          # A node that was killed reads the end of its log before it answers.
          startupProbe:
            httpGet:
              path: /livez
              port: http
              scheme: HTTPS
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          livenessProbe:
            httpGet:
              path: /livez
              port: http
              scheme: HTTPS
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              # A node with a full disk still serves reads, and the requests that free space.
              path: /readyz?exclude=disk_space
              port: http
              scheme: HTTPS
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          lifecycle:
            preStop:
              exec:
                # Transfer leadership first, then give the services time to drop this pod.
                command:
                  - sh
                  - -c
                  - quorumlog health --service leader && quorumlog cluster transfer; sleep 5
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 512Mi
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
            - name: node-certificate
              mountPath: /etc/quorumlog/node
              readOnly: true
            - name: operator-certificate
              mountPath: /etc/quorumlog/operator
              readOnly: true
      volumes:
        - name: tmp
          emptyDir:
            sizeLimit: 64Mi
        # Each pod has a key of its own, which never leaves its host. The driver replaces it in time.
        - name: node-certificate
          csi:
            driver: csi.cert-manager.io
            readOnly: true
            volumeAttributes:
              csi.cert-manager.io/issuer-name: quorumlog-authority
              csi.cert-manager.io/uri-sans: quorumlog://quorumlog/node/${POD_NAME}
              csi.cert-manager.io/dns-names: >-
                ${POD_NAME}.quorumlog-headless,${POD_NAME}.quorumlog-headless.${POD_NAMESPACE}.svc,quorumlog,quorumlog.${POD_NAMESPACE}.svc,localhost
              csi.cert-manager.io/key-usages: digital signature,server auth,client auth
              csi.cert-manager.io/key-algorithm: ECDSA
              csi.cert-manager.io/fs-group: "9650"
        # For the CLI in this container. It names no role, so it has full access.
        - name: operator-certificate
          csi:
            driver: csi.cert-manager.io
            readOnly: true
            volumeAttributes:
              csi.cert-manager.io/issuer-name: quorumlog-authority
              csi.cert-manager.io/uri-sans: quorumlog://quorumlog/client/operator
              csi.cert-manager.io/key-usages: digital signature,client auth
              csi.cert-manager.io/key-algorithm: ECDSA
              csi.cert-manager.io/fs-group: "9650"
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
