# Voters: 3 to 5. The first three are the seeds.
replicas: 3
# Nodes without data may create a cluster. `helm upgrade` ignores this value, but `helm template` does not: set it to false
# once the cluster exists.
bootstrap: true

image:
  repository: quorate
  # Empty: the version of the chart's application.
  tag: ""
  pullSecrets: []

# Has ca.pem, admin.password, and POD.pem and POD.key of each pod. Empty: the name of the release.
secret: ""
# A key of that Secret with the CA certificates (PEM) of your identity providers. Empty: the public authorities in the image.
issuerCaKey: ""
clusterDomain: cluster.local
# A pause between two restarts of an update. Some versions of Kubernetes ignore it, and so do evictions.
minReadySeconds: 30
# How long a pod that is deleted waits until the others have a quorum without it. Then it stops in any case. 0: no wait.
waitSafeSeconds: 120
# At least 20 more than waitSafeSeconds, because the node is drained and stopped after the wait.
terminationGracePeriodSeconds: 150

mqtt:
  # MQTT over TLS on port 8883, and the Service RELEASE-mqtt.
  enabled: false
  # Also MQTT without encryption on port 1883.
  plain: false

backup:
  # Continuous backup to s3://BUCKET/PREFIX. Empty: off.
  url: ""
  # A Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Each of its keys becomes an environment variable.
  secret: ""
  # The URL of an S3-compatible store. Empty: Amazon S3.
  endpoint: ""
  # Empty: us-east-1.
  region: ""
  interval: 10s
  snapshotInterval: 1d
  retain: 7d

webhooks:
  # A Secret with a key QUEUE.toml for each webhook (docs/guides/webhooks.md). Empty: none.
  secret: ""

remotes:
  # A Secret with the keys NAME.pem and NAME.password for each remote server (docs/guides/remotes.md). Empty: none.
  secret: ""

# For `helm install` only: a Job restores the first pod's volume, and no node runs (docs/operate/kubernetes-restore.md).
restore:
  # s3://BUCKET/PREFIX, or a path below /backup. The credentials, endpoint and region are those of `backup`. Empty: off.
  from: ""
  # An existing PersistentVolumeClaim with a backup file or a store. The Job mounts it read-only at /backup.
  claim: ""
  # Options of `quorate restore`, such as [--cluster=production, "--at=2026-12-31T18:00:00Z"].
  options: []

serviceAccount:
  create: false
  # Empty: the name of the release if the chart creates the account, and otherwise the namespace's default account.
  name: ""
  # The annotations of the created account, such as eks.amazonaws.com/role-arn.
  annotations: {}

storage:
  size: 10Gi
  # Empty: the default class.
  className: ""

# `limits.memory` defaults to `requests.memory`. The state limit follows from it (docs/operate/sizing.md).
resources:
  requests:
    # Without `limits.cpu`, a node has one worker for each requested core, rounded up.
    cpu: 500m
    memory: 1Gi

# Never two pods on one machine, even if a pod then cannot be scheduled.
antiAffinity: false
nodeSelector: {}
tolerations: []
podAnnotations: {}

# Keys of docs/reference/settings.md, such as `log.retain_bytes: 4GiB`. $(POD_NAME) in a value is the name of the pod.
settings: {}
