# Required: an image that you have built from the repository's Dockerfile.
image: ""
imagePullSecrets: []

# At least 3. The first three nodes are the voters. Decommission nodes before you lower this.
replicas: 3

# Required: a Secret with the key cluster-secret and, with tlsSecret, admin-password and connect-password.
secret: ""
# A Secret with tls.key, tls.crt and ca.crt. It enables TLS, SCRAM logins and ACLs.
tlsSecret: ""

# Broker settings. They override those of the chart.
config:
  default.replication.factor: 3
  min.insync.replicas: 2

# Opens the schema registry at port 8081 of the Service. Like Kafka's port, it has TLS and logins only with tlsSecret.
# Without it, any name for the console but the Services' must then be in odeon.http.allowed.hosts, in config.
registry:
  enabled: false
# Opens Connect's REST API at port 8083 of the Service. Needs tlsSecret.
connectRest:
  enabled: false

# The pods' account, to which a cloud attaches the role for a bucket. By default, that of the whole namespace.
serviceAccount:
  # An existing account, or the name of the one to create (default: the release's name).
  name: ""
  create: false
  # For the created account, such as eks.amazonaws.com/role-arn.
  annotations: {}

# Additions to each pod, in Kubernetes' format: AWS_* variables, a private CA, or a directory that all nodes share.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

storage:
  # After you raise it, rollout.sh grows the volumes. No volume shrinks.
  size: 20Gi
  # The size at the installation. Needed to raise size with `helm template`, which cannot read it from the cluster.
  initialSize: ""
  # Empty selects the default class.
  className: ""

resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2Gi}

# No two nodes share a value of this label. Empty allows them to, as a test cluster with one machine requires.
topologyKey: kubernetes.io/hostname
# The time that a restarted node gets to catch up before an update or a drain stops the next one.
catchUpSeconds: 30
# Lets Kubernetes replace the pods, instead of rollout.sh. It may then stop a node while another is down, unless
# its feature gate MaxUnavailableStatefulSet is on.
rollingUpdate: false
clusterDomain: cluster.local

# Runs the pods without their nodes, for offline commands such as `odeon cluster recover`.
maintenance: false
