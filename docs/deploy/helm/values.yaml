# Voters: 3 to 5. The first three are the seeds.
replicas: 3
# Nodes without data may create a cluster, until the first `helm upgrade`.
bootstrap: true

image:
  repository: quorate
  # Empty: the version of the chart's application.
  tag: ""
  pullSecrets: []

# Has ca.pem, admin.password, and POD.pem and POD.key of each pod. Empty: the name of the release.
secret: ""
clusterDomain: cluster.local
# Between two restarts of an update; at least as long as DNS answers are cached.
minReadySeconds: 30

storage:
  size: 10Gi
  # Empty: the default class.
  className: ""

resources:
  requests:
    cpu: 500m
    memory: 1Gi

nodeSelector: {}
tolerations: []
podAnnotations: {}

# Keys of docs/configuration.md, such as `log.retain_bytes: 4GiB`. $(POD_NAME) in a value is the name of the pod.
settings: {}
