# The values of the chart, with their defaults. docs/DEPLOYING.md says how to install, scale and upgrade the cluster.
# All objects are named after the release.

image:
  # The image is built from the Dockerfile, and pushed to a registry that your cluster can read.
  repository: registry.example/gramme
  # An empty tag means the chart's version.
  tag: ""
  # The names of the secrets that the registry needs.
  pullSecrets: []

# It takes three pods to serve while one is down. Before you lower this, run `gramme leave` in each pod that is to go.
replicas: 3

# Under `durable`, two pods have a write on disk before its reply. Under `cache`, they have it in memory.
profile: durable

# The key groups of a new cluster, each with its prefixes, such as {locks: ["lock:"]}. Change a running cluster's
# groups with `gramme group` first.
groups: {}

# Further directives, such as [--databases, "32"]. Put numbers, "yes" and "no" in quotes.
extraArgs: []

secret:
  # The secret that has the keys `password` and `cluster-secret`. An empty name means the release's name.
  name: ""
  # If you give both values, the chart makes that secret. Otherwise the pods wait until you have made it.
  password: ""
  clusterSecret: ""

tls:
  # A secret with tls.crt, tls.key and ca.crt, as cert-manager writes it. With it, clients and nodes speak only TLS.
  # Set it only for a new cluster, because a pod with TLS reaches no pod without it.
  # The certificate must allow both serverAuth and clientAuth, and have the names by which clients reach the pods.
  secretName: ""

# Kubernetes can't change these two values in an installed release.
storage:
  size: 10Gi
  # An empty name means the default storage class.
  className: ""

resources:
  requests:
    cpu: 500m
    memory: 1Gi
  # The server fits itself into this memory, and reads the other keys from its volume.
  limits:
    memory: 1Gi

nodeSelector: {}
tolerations: []

# With OnDelete, a pod gets a new version only when you delete it.
updateStrategy: RollingUpdate

# The budget lets Kubernetes evict a pod only while all others are ready.
disruptionBudget:
  enabled: true

# A ServiceMonitor needs the Prometheus Operator. Its labels must match the serviceMonitorSelector of your Prometheus.
serviceMonitor:
  enabled: false
  labels: {}
