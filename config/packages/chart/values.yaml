# The number of brokers. Broker ids start at 0. Lowering it is refused unless the brokers with the highest ids are drained.
replicas: 3
# Lets a lower number of replicas drain those brokers, remove them from the cluster, and delete their claims.
drainOnScaleDown: false
# Turns off the checks that compare an upgrade with the running release. Set it for one upgrade at most.
skipChecks: false

image:
  repository: localhost/ottla
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # The names of image pull Secrets.
  pullSecrets: []

# The first installation generates the Secrets that are not named here. Upgrades, rollbacks and an uninstall keep them.
security:
  # The name of a Secret with tls.crt, tls.key and ca.crt. All brokers share this certificate.
  tlsSecret: ""
  # The name of a Secret whose "password" key holds the password of the admin user.
  passwordSecret: ""
  # Raise these to renew the generated password, or the generated certificate with the same CA.
  passwordVersion: 1
  certificateVersion: 1
  # Disables TLS and authentication. Any pod that can reach the brokers can read, change and delete everything.
  open: false

# The admin port, which serves the console, metrics and health probes.
admin:
  # Serve HTTPS with the brokers' certificate.
  tls: false
  # The name of a Secret with a "token" key. If set, /metrics requires this bearer token.
  tokenSecret: ""
  # Host names that the console, the registry and the gateway accept in addition to the Service names, such as the host
  # of an Ingress.
  hosts: []

# Serves the schema registry on port 8081 of the client Service. A secured cluster uses HTTPS.
registry:
  enabled: false
# Serves the HTTP gateway on port 8082 of the client Service, with HTTPS. Requires a secured cluster.
gateway:
  enabled: false
# Serves AMQP 1.0 and JMS clients on port 5671 of the client Service, with TLS. Requires a secured cluster.
amqp:
  enabled: false

# A SASL_SSL listener for clients outside Kubernetes, with a Service for each broker. Requires a secured cluster.
external:
  enabled: false
  # Each broker advertises POD.DOMAIN:PORT, such as ottla-0.kafka.example.com:9094. Point these names at the Services.
  domain: ""
  port: 9094
  # If set, broker N gets a NodePort Service on this port plus N instead. It must end in 0, and allows up to 10 brokers.
  firstNodePort: 0
  # The name of a Secret with tls.crt and tls.key for these names. Defaults to the internal listener's certificate.
  tlsSecret: ""
  # Annotations of each Service. {host} is replaced by the broker's advertised host.
  annotations: {}
  # Fields of each Service's spec: type, loadBalancerClass, loadBalancerSourceRanges and externalTrafficPolicy.
  service:
    # Use "ClusterIP" behind a proxy that routes by TLS server name and passes TLS through.
    type: LoadBalancer

# Runs `ottla apply` after each installation and upgrade.
apply:
  # The contents of its file: topics, users, acls, quotas, tenants and views.
  definitions: {}
  # Variables for passwords ("env:NAME"), in the format of a container's env.
  env: []
  # What to delete if the definitions do not list it: any of users, acls, quotas and configs. Topics are never deleted.
  prune: []
  # The topics whose config changes may delete records.
  allowLoss: []

# Admits only the listed peers, and keeps the inter-broker port to the brokers. The external listener stays open.
networkPolicy:
  enabled: false
  # In the format of a rule's "from". Defaults to all pods of the namespace.
  clients: []
  # Further peers that may use only the admin port.
  monitoring: []

# More objects for the release. A string is rendered as a template.
extraObjects: []

# Additional broker configuration, by section. A change triggers a rolling restart. For example:
#   topics:
#     retention_bytes: 1073741824
config: {}
# Additional environment variables, in the format of a container's env.
env: []
# Additional volumes and their mounts, in the format of a pod's volumes and a container's volumeMounts.
extraVolumes: []
extraVolumeMounts: []

# The pods' ServiceAccount, for a cloud identity. Brokers do not use the Kubernetes API, and get no token for it.
serviceAccount:
  create: false
  # Defaults to the StatefulSet's name if create is true, and to the namespace's default account otherwise.
  name: ""
  annotations: {}

# The persistent volume of each broker. Uninstalling the release does not delete it.
storage:
  size: 20Gi
  # Defaults to the default StorageClass.
  className: ""

# No memory limit is set, because the page cache would count against it.
resources:
  requests:
    cpu: 500m
    memory: 1Gi

# Sets each broker's rack to its node's topology.kubernetes.io/zone label. Requires Kubernetes 1.35 or later.
rackFromZone: false
# "ScheduleAnyway" prefers an even spread of the brokers over zones, "DoNotSchedule" requires it, and "None" leaves it to
# the scheduler's defaults.
zoneSpread: ScheduleAnyway
# "required" schedules each broker on a different node. "preferred" lets brokers share a node, for example on a laptop.
antiAffinity: required
nodeSelector: {}
tolerations: []
# If set, these replace the zone spread.
topologySpreadConstraints: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}

# With "RollingUpdate", a change restarts the brokers one at a time. With "OnDelete", you delete the pods yourself.
updateStrategy: RollingUpdate
# An extra pause after each broker has caught up. Rolling updates ignore it before Kubernetes 1.34, and can wait twice as
# long before 1.35.1. Brokers also wait for the clients' DNS caches by themselves.
minReadySeconds: 15
# A deleted pod keeps serving until every partition has an in-sync majority without it. It waits at most this long,
# minus 30 seconds for the shutdown, and then stops regardless. Allow enough time for a broker to catch up.
terminationGracePeriodSeconds: 600

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  # Without this, the kubelet changes the ownership of every file on the volume at each start.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# Creates a ServiceMonitor for the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}

clusterDomain: cluster.local
# Enable this if the pods have IPv6 addresses.
ipv6: false

# Overrides the chart name or alias in labels and object names.
nameOverride: ""
# Overrides object names, which default to RELEASE-CHART truncated to 52 characters.
# Changing either override on an existing release creates new, empty volumes.
fullnameOverride: ""
