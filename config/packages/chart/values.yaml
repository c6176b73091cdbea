# Brokers, with the ids 0, 1, 2 and so on. Before you lower it, drain and remove those with the highest ids.
replicas: 3

image:
  repository: localhost/ottla
  # Empty: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Name both Secrets, or set open.
security:
  # A Secret with tls.crt, tls.key and ca.crt, for all brokers.
  tlsSecret: ""
  # A Secret with the key "password": that of the user admin.
  passwordSecret: ""
  # True: no TLS and no login. Every pod that reaches the brokers may read, change and delete everything.
  open: false

# The port of the console, the metrics and the probes.
admin:
  # HTTPS, with the certificate of security.tlsSecret.
  tls: false
  # A Secret with the key "token", which /metrics then asks for.
  tokenSecret: ""
  # Names under which the console is reached besides those of the Services, such as that of an Ingress.
  hosts: []

# More keys of the brokers' configuration file, by section. A change restarts the brokers one by one.
#   topics:
#     retention_bytes: 1073741824
config: {}
# More of the container's environment, as in a pod.
env: []

# Each broker's volume. It outlives the release.
storage:
  size: 20Gi
  # Empty: the default class.
  className: ""

# There is no limit of memory, since the page cache would count against it.
resources:
  requests:
    cpu: 500m
    memory: 1Gi

# "required": no two brokers share a node. "preferred": they may, as on a laptop.
antiAffinity: required
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
podAnnotations: {}

# "RollingUpdate": a change restarts the brokers one at a time. "OnDelete": you delete the pods yourself.
updateStrategy: RollingUpdate
# An extra pause after each broker has caught up. Rolling updates ignore it before Kubernetes 1.34.
minReadySeconds: 30
# A deleted pod keeps serving until every partition has an in-sync majority without it, but for at most this long,
# less 30 seconds for the shutdown. Then it stops regardless. Allow for the time that a broker needs to catch up.
terminationGracePeriodSeconds: 600

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  # Otherwise each start walks through all files of the volume.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# For the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}

clusterDomain: cluster.local
# True: the pods have IPv6 addresses.
ipv6: false

# Replaces the chart's name, or its alias, in labels and in the names of objects.
nameOverride: ""
# Replaces the names of objects, which are RELEASE-CHART cut to 52 characters. Changing either creates new volumes.
fullnameOverride: ""
