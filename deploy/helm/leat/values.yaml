# The chart does not render until image, tls and auth are set. See docs/how-to/deployment.md.

image:
  # An image built from deploy/Dockerfile.
  repository: ""
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# The number of nodes. Drain and remove a node before you lower this.
replicas: 3
# Stop all pods and suspend the backups. The volumes are kept.
stopped: false

tls:
  # A Secret with tls.crt, tls.key and ca.crt, for mTLS between nodes and TLS for clients.
  secretName: ""
  # Run without TLS. Every pod that reaches the Raft port then has full access, whatever auth says.
  insecure: false

auth:
  # A Secret whose key "password" is the initial password of the superuser.
  secretName: ""
  admin: admin
  # Run with --no-authentication. Every client can then read, write and delete everything.
  disabled: false

metrics:
  # Serve /metrics on port 9308, without authentication, and over TLS if tls.secretName is set.
  enabled: false
  serviceMonitor:
    # Needs the Prometheus Operator.
    enabled: false
    interval: 30s
    labels: {}

# Kubernetes does not allow changing these after the installation. Resize the claims instead.
storage:
  size: 20Gi
  # Empty selects the default class.
  className: ""

# Object storage. The Secrets apply to both url and backup.bucket.
bucket:
  # For tiered storage, such as s3://name/prefix?region=eu-west-1. It is not a backup: see backup.bucket.
  url: ""
  # A Secret whose keys become variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  # Or use serviceAccountName.
  secretName: ""
  # A Secret whose key "keys" is a --bucket-key-file, to encrypt the objects.
  keySecretName: ""
  # Pass --bucket-take-over in this revision of the release only, such as 1 to install a restored cluster.
  takeOverRevision: 0

# An existing ServiceAccount for all pods, such as one with an IAM role for the bucket.
serviceAccountName: ""

backup:
  # An existing PersistentVolumeClaim, mounted at /backup. It enables the CronJob.
  claimName: ""
  # The directory in that volume. Each backup updates it.
  directory: leat
  schedule: "0 3 * * *"
  # A URL with another prefix than bucket.url. A Deployment then replaces the CronJob and its schedule,
  # and uploads the directory at this interval.
  bucket: ""
  every: 5m
  # More flags of "leat cluster backup".
  extraArgs: []

# Only for "helm template --show-only templates/job.yaml": runs a command on a stopped pod's volume.
job:
  # The arguments of leat, such as "cluster recover --lost 2,3". The pod's directory is passed as --dir, or to "backup restore" as LEAT_DIR.
  command: ""
  pod: 0
  # Create the pod's claim too.
  createClaim: false

resources:
  requests:
    cpu: 500m
    memory: 1Gi

# "required" never places two nodes on one host. "preferred" does if there are too few hosts.
antiAffinity: required
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}

# On OpenShift, which assigns the ids, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

clusterDomain: cluster.local

# More flags of "leat serve", such as --default-partitions=6. $(POD_NAME) is the pod's name.
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
