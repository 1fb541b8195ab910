# Three nodes with persistent jobs, generated from the Helm chart. The pods start once their secrets exist:
#
#   kubectl create secret generic disque \
#     --from-literal=password=$(openssl rand -hex 32) --from-literal=cluster-secret=$(openssl rand -hex 32)
#   kubectl apply -f disque.yaml
#
# Nodes find each other through the headless service and announce their pod addresses, which change with each restart.
# A node's identity is on its volume. Push the image to a registry that your cluster can reach.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: disque
  labels:
    app: disque
    app.kubernetes.io/instance: disque
    app.kubernetes.io/name: disque
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: disque }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: disque
  labels:
    app: disque
    app.kubernetes.io/instance: disque
    app.kubernetes.io/name: disque
data:
  disque.conf: |
    appendonly yes
    appendfsync everysec
    maxmemory 1024mb
    http-page yes
---
apiVersion: v1
kind: Service
metadata:
  name: disque
  labels:
    app: disque
    app.kubernetes.io/component: nodes
    app.kubernetes.io/instance: disque
    app.kubernetes.io/name: disque
spec:
  # Headless: each pod has a name of its own. Also before it is ready, since the nodes need each other.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: disque }
  ports:
    - { name: clients, port: 7711 }
    - { name: nodes, port: 17711 }
    # Prometheus scrapes each pod's /metrics here.
    - { name: http, port: 8711 }
---
apiVersion: v1
kind: Service
metadata:
  name: disque-clients
  labels:
    app: disque
    app.kubernetes.io/instance: disque
    app.kubernetes.io/name: disque
spec:
  # Any node that is ready, for programs that do not follow HELLO, and for the dashboard.
  selector: { app: disque }
  ports:
    - { name: clients, port: 7711 }
    - { name: http, port: 8711 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: disque
  labels:
    app: disque
    app.kubernetes.io/instance: disque
    app.kubernetes.io/name: disque
spec:
  serviceName: disque
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: disque }
  template:
    metadata:
      labels:
        app: disque
        app.kubernetes.io/instance: disque
        app.kubernetes.io/name: disque
      annotations:
        # The checksum restarts the pods when the chart changes their configuration.
        checksum/config: 276c268bf6e68aed10bd3e8a16b246b317f55bbc5904f3385ce73041c579050c
        kubectl.kubernetes.io/default-container: disque
    spec:
      terminationGracePeriodSeconds: 120
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app: disque }
      containers:
        - name: disque
          image: "disque:latest"
          imagePullPolicy: IfNotPresent
          command: [disque-server]
          args:
            - /etc/disque/disque.conf
            - --dir
            - /var/lib/disque
            - --cluster-announce-ip
            - $(POD_IP)
            - --cluster-seeds
            - disque-0.disque:7711
            - disque-1.disque:7711
            - disque-2.disque:7711
            # For the probes, Prometheus and the dashboard. All but /health asks for the password.
            - --http-port
            - "8711"
            - --http-bind
            - $(POD_IP)
            # kubectl port-forward connects to loopback.
            - 127.0.0.1
          env:
            - name: POD_IP
              valueFrom:
                fieldRef: { fieldPath: status.podIP }
            - name: DISQUE_REQUIREPASS
              valueFrom:
                secretKeyRef: { name: "disque", key: "password" }
            - name: DISQUE_CLUSTER_SECRET
              valueFrom:
                secretKeyRef: { name: "disque", key: "cluster-secret" }
            # For the postStart hook, and the disque command in kubectl exec.
            - name: DISQUE_PASSWORD
              valueFrom:
                secretKeyRef: { name: "disque", key: "password" }
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
          ports:
            - { name: clients, containerPort: 7711 }
            - { name: nodes, containerPort: 17711 }
            - { name: http, containerPort: 8711 }
          # Not ready while it loads or waits for its replicas, while its disk cannot be written, and when it leaves the
          # cluster. A node that is full or cut off stays ready, because workers must reach it.
          readinessProbe:
            httpGet: { path: "/health/ready?exclude=memory", port: http }
            periodSeconds: 5
            timeoutSeconds: 3
          # Fails only if the event loop is stalled. A restart does not help a node that is loading or has a full disk.
          livenessProbe:
            httpGet: { path: /health/live, port: http }
            timeoutSeconds: 3
            periodSeconds: 10
            failureThreshold: 6
          lifecycle:
            # The Service sends new connections to a terminating pod until every machine has updated its routes.
            preStop:
              exec: { command: [sleep, "5"] }
            # After scaling down and up again, the volume holds a node that has left the cluster.
            postStart:
              exec: { command: [sh, /usr/local/bin/disque-rejoin, disque-clients] }
          resources:
            limits:
              memory: 1536Mi
            requests:
              cpu: 500m
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/disque }
            - { name: configuration, mountPath: /etc/disque, readOnly: true }
      volumes:
        - name: configuration
          configMap: { name: disque }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 8Gi }
