# Use 1, or at least 3: with 2, producers get NOREPL whenever a pod restarts.
# Before you lower it, drain the last pod: see docs/operations/kubernetes.md.
replicas: 3

global:
  # With image.useGlobalRegistry, it goes before image.repository, unless that names a registry.
  imageRegistry: ""

image:
  repository: disque
  # Empty means the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
  # The names of Secrets for the registry.
  pullSecrets: []
  # Whether global.imageRegistry, which may come from a parent chart, applies to this image.
  useGlobalRegistry: false

# maxmemory is two thirds of the memory limit, and leaves at least 64Mi. The memory request defaults to the limit.
resources:
  requests: { cpu: 500m }
  limits: { memory: 1536Mi }

# Kubernetes does not let an upgrade change these. To enlarge the volumes, see docs/operations/kubernetes.md.
storage:
  size: 8Gi
  # Empty means the default class.
  className: ""

# Further lines of disque.conf, which override the chart's. A change restarts the pods, one at a time.
# The lines are stored in a ConfigMap, and on each pod's volume.
config: ""

# The Secret with the clients' password and the cluster secret, which authenticates and encrypts the bus. You create it.
auth:
  # Empty means the name of the StatefulSet.
  existingSecret: ""
  passwordKey: password
  clusterSecretKey: cluster-secret
  # The operator as whom a drained pod rejoins and commands in kubectl exec run. Empty means the user default.
  # You create the user, and put its password into the Secret: see docs/operations/kubernetes.md.
  user: ""
  userPasswordKey: user-password

tls:
  # A Secret with tls.crt, tls.key and ca.crt. With it, the client port and the HTTP port accept only TLS.
  # The certificate must name localhost, the service NAME-clients, and any other name that clients use.
  existingSecret: ""
  # Whether clients need a certificate from ca.crt. The pods' own must then allow clientAuth.
  clientCertificates: false
  # A further port of the service NAME-clients, for TLS. 0 means none.
  port: 0
  # Keeps port 7711 and the HTTP port unencrypted while clients move to tls.port: see docs/operations/kubernetes.md.
  plaintext: false

announce:
  # Whether each pod gives clients its DNS name instead of its IP address. Redis libraries in Sentinel mode need that for TLS.
  # The certificate must then also name *.NAME.NAMESPACE.svc.cluster.local.
  hostnames: false
  clusterDomain: cluster.local
  # With hostnames, a new pod waits this long before it starts, until its previous address has left the DNS caches.
  # CoreDNS usually keeps it for 30 s.
  dnsWaitSeconds: 35

zones:
  # Spreads the pods over topology.kubernetes.io/zone, and passes that label of each pod to cluster-zone.
  # Kubernetes copies the label to pods since 1.35. Without it, each pod counts as a zone of its own.
  enabled: true
  # DoNotSchedule keeps a pod pending rather than put it into a zone that has more than the others.
  whenUnsatisfiable: ScheduleAnyway

networkPolicy:
  # Lets only the release's own pods reach the cluster bus.
  enabled: true
  # Who may reach the client port and the HTTP port, as the `from` of an ingress rule. Empty means everyone.
  clientsFrom: []

# These two need the Prometheus Operator, which often selects them by a label.
serviceMonitor:
  enabled: false
  labels: {}
  interval: 30s
  # A user with `%R~* +info`, whose password is in the Secret of `auth`. Empty means the login of auth.user.
  user: ""
  userPasswordKey: monitor-password
prometheusRule:
  enabled: false
  # The alerts cover every cluster that Prometheus scrapes. Set this if several releases have their own; it needs the ServiceMonitor.
  releaseOnly: false
  labels: {}

# The service NAME-clients, which has the client port and the HTTP port.
service:
  # ClusterIP, NodePort or LoadBalancer. Empty means ClusterIP.
  type: ""
  # Port 7711 stays open beside another one, because the pods use it.
  port: 7711
  # Whether it has port 8711: the dashboard, metrics and commands over HTTP, which are not encrypted without tls.existingSecret.
  # Turn it off with NodePort or LoadBalancer. The headless service NAME always has that port.
  http: true
  annotations: {}
  labels: {}
  loadBalancerSourceRanges: []

# The server does not use the Kubernetes API.
serviceAccount:
  create: false
  # Empty means the name of the StatefulSet with `create`, and otherwise the namespace's default account.
  name: ""
  annotations: {}
  automount: false

# The name of the StatefulSet, and the prefix of the other names. Changing it later starts a new cluster with empty volumes.
fullnameOverride: ""

# Leaves out the chart's runAsUser, runAsGroup and fsGroup, for a platform that assigns them.
openShift: false

# In these three, each key replaces the chart's key of that name. null removes it, but --reuse-values can forget a null.
# The chart sets runAsNonRoot, seccompProfile, and 10001 as runAsUser, runAsGroup and fsGroup.
podSecurityContext: {}
# For the container. The chart sets allowPrivilegeEscalation, readOnlyRootFilesystem and capabilities.
securityContext: {}
# The chart sets a podAntiAffinity that prefers one pod per machine.
affinity: {}

# The timing of the probes: initialDelaySeconds, periodSeconds, timeoutSeconds, successThreshold and failureThreshold.
# The chart sets a period of 5 s and a timeout of 3 s.
readinessProbe: {}
# The chart sets a period of 10 s, a timeout of 3 s and 6 failures. A node that is loading passes, so it needs no startup probe.
livenessProbe: {}

podDisruptionBudget:
  enabled: true
  # A number or a percentage. While two of three pods are away, producers get NOREPL.
  maxUnavailable: 1
  # Replaces maxUnavailable, unless it is empty.
  minAvailable: ""

# For the pods and all objects but the volume claims. They do not replace the chart's own labels.
commonLabels: {}

priorityClassName: ""
# Entries for the `env` of the server's container.
extraEnv: []
extraContainers: []
extraVolumes: []
extraVolumeMounts: []
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
