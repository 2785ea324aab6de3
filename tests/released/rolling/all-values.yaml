# Every value of the chart differs from its default, except for `restore`, which is in chart_values.py.
replicas: 5
bootstrap: false
image: { repository: registry.example/quorate, tag: "1.2", pullSecrets: [registry] }
secret: keys
issuerCaKey: issuer-ca.pem
clusterDomain: example.internal
minReadySeconds: 0
waitSafeSeconds: 45
terminationGracePeriodSeconds: 600
mqtt: { enabled: true, plain: true }
backup:
  url: s3://backups/prod
  secret: backup-key
  endpoint: http://127.0.0.1:9000
  region: eu-west-1
  interval: 5s
  snapshotInterval: 6h
  retain: 30d
webhooks: { secret: receivers }
serviceAccount: { create: true, name: nodes, annotations: { example.com/role: backup } }
storage: { size: 1Ti, className: fast }
resources: { limits: { memory: 2Gi } }
antiAffinity: true
nodeSelector: { disk: ssd }
tolerations: [{ key: dedicated, operator: Exists }]
podAnnotations: { prometheus.io/port: "7402" }
settings:
  backup.credentials_file: /etc/quorate/aws
  client.rebalance: false
  limits.connections: 1000000
  web.advertise: https://$(POD_NAME).example
  web.origins: [https://a.example, https://b.example]
