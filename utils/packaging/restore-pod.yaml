# Mounts the volume of a stopped node. docs/operations/kubernetes.md fills in the image and the claim, and restores a backup.
apiVersion: v1
kind: Pod
metadata:
  name: disque-restore
spec:
  terminationGracePeriodSeconds: 1
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: restore
      image: IMAGE
      imagePullPolicy: IfNotPresent
      command: [sleep, infinity]
      workingDir: /var/lib/disque
      # A ResourceQuota refuses a pod without these. The manual's script replaces them with the server's, which suffice.
      resources:
        requests: { cpu: 100m, memory: 384Mi }
        limits: { cpu: 500m, memory: 1536Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: { drop: [ALL] }
      volumeMounts: [{ name: data, mountPath: /var/lib/disque }]
  volumes:
    - name: data
      persistentVolumeClaim: { claimName: CLAIM }
