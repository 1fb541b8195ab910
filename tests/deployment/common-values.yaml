# The values that most charts accept, for tests/deployment/chart.
fullnameOverride: queue
podSecurityContext: { runAsUser: 2000, runAsGroup: null }
securityContext: { readOnlyRootFilesystem: false }
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/os, operator: Exists }] }]
priorityClassName: high
serviceAccount: { create: true, automount: true, annotations: { role: backups } }
service: { type: LoadBalancer, port: 6379, annotations: { scheme: internal }, labels: { team: mail }, loadBalancerSourceRanges: [10.0.0.0/8] }
extraVolumes: [{ name: scratch, emptyDir: {} }]
extraVolumeMounts: [{ name: scratch, mountPath: /scratch }]
extraEnv: [{ name: TZ, value: UTC }]
extraContainers: [{ name: sidecar, image: disque, command: [sleep, infinity] }]
readinessProbe: { periodSeconds: 2 }
livenessProbe: { failureThreshold: 30 }
