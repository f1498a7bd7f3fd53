# The chart refuses values that are not here.

image: quorumlog:0.10.0

# The name of the cluster is part of its data: choose it once.
cluster: quorumlog

# The first three pods bootstrap the cluster. Members are added and removed by hand, before and after you change this:
# docs/operate/kubernetes.md.
replicas: 3

# More settings of the nodes, by their keys (docs/reference/configuration.md), such as
#   log.retention_age: 7d
settings: {}

storage:
  size: 20Gi
  # Empty: the default class.
  class: ""

# A CPU limit would throttle a node for up to 100 ms at a time, and cause elections.
resources:
  requests:
    cpu: 500m
    memory: 512Mi
  limits:
    memory: 1Gi

# A node is restarted when so many probes in a row fail, 3 s apart.
livenessProbe:
  failureThreshold: 3

# Put two pods on one host if there is no other. Then both fail with that host.
shareHosts: false

# Choose either tls.enabled or this. Without TLS, every pod that reaches the nodes has full access, and only a network
# plugin that enforces NetworkPolicy keeps out the pods without the label RELEASE-client=true.
insecurePlaintext: false

# Mutual TLS, with certificates from cert-manager and its csi-driver.
tls:
  enabled: false
  # An Issuer in this namespace that signs for this cluster alone. Empty: the chart makes one.
  issuer: ""

# A listener for Kafka clients in the Kubernetes cluster, on port 9092.
kafka:
  enabled: false

# Access to the object store, for tiered storage (docs/operate/tiered-storage.md).
s3:
  # An existing Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Empty: use an IAM role.
  secret: ""
  # The URL of an S3-compatible store. Empty: Amazon S3.
  endpoint: ""
  region: ""

# A ServiceAccount for the pods, named after the release. For an existing one, set pod.serviceAccountName instead.
serviceAccount:
  create: false
  # For an IAM role, such as
  #   eks.amazonaws.com/role-arn: arn:aws:iam::123456789012:role/quorumlog
  annotations: {}

# The label `cluster` of the metrics and alerts. It overrides an external label of that name, so set it if several
# Kubernetes clusters share one Alertmanager or store. Empty: NAMESPACE/RELEASE.
clusterLabel: ""

# For the Prometheus operator: scrape the nodes. Prometheus's pods need the label RELEASE-monitoring=true, and so does
# their namespace if it is another one.
serviceMonitor:
  enabled: false
  # Those by which your Prometheus selects ServiceMonitors, such as
  #   release: prometheus
  labels: {}

# For the Prometheus operator: the alerts for this release. They need the labels that serviceMonitor gives.
prometheusRule:
  enabled: false
  # Those by which your Prometheus selects rules.
  labels: {}

# More fields for the specification of the pods, such as
#   nodeSelector: {disk: fast}
pod: {}
