{{- include "disque.checkScaleDown" . -}}
{{- $name := include "disque.name" . -}}
{{- $secret := include "disque.secret" . | quote -}}
{{- $scheme := ternary "" ", scheme: HTTPS" (empty (include "disque.tlsOnly" .)) -}}
{{- $announce := .Values.announce | default dict -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "disque.metadata" . | nindent 2 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.replicas }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ include "disque.selector" . }}
  template:
    metadata:
      labels:
        {{- mergeOverwrite dict (.Values.commonLabels | default dict) (.Values.podLabels | default dict) (include "disque.labels" . | fromYaml) | toYaml | nindent 8 }}
      annotations:
        # The checksum restarts the pods when the chart changes their configuration.
        {{- $annotations := dict "checksum/config" (include "disque.conf" . | sha256sum) "kubectl.kubernetes.io/default-container" "disque" }}
        {{- mergeOverwrite $annotations (.Values.podAnnotations | default dict) | toYaml | nindent 8 }}
    spec:
      terminationGracePeriodSeconds: 120
      automountServiceAccountToken: {{ (.Values.serviceAccount).automount | default false }}
      {{- with include "disque.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      securityContext:
        {{- include "disque.override" (list "disque.podSecurityContext" .Values.podSecurityContext .) | nindent 8 }}
      affinity:
        {{- include "disque.override" (list "disque.affinity" .Values.affinity .) | nindent 8 }}
      {{- if .Values.zones.enabled }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.zones.whenUnsatisfiable }}
          labelSelector:
            matchLabels: {{ include "disque.selector" . }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- with and $announce.hostnames (dig "dnsWaitSeconds" 35 $announce) }}
      initContainers:
        # Clients are sent to a node as soon as it runs. By then, DNS caches must have dropped the pod's previous address.
        - name: wait-for-dns
          image: {{ include "disque.image" $ | quote }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          # Process 1 ignores SIGTERM unless it has a handler, which would delay the pod's deletion.
          command: [sh, -c, "trap 'exit 1' TERM; sleep {{ . }} & wait"]
          resources:
            {{- toYaml $.Values.resources | nindent 12 }}
          securityContext:
            {{- include "disque.override" (list "disque.securityContext" $.Values.securityContext $) | nindent 12 }}
      {{- end }}
      containers:
        - name: disque
          image: {{ include "disque.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- if .Values.plainManifest }}
          command: [disque-server]
          {{- else }}
          command:
            - sh
            - -c
            - |
              {{- .Files.Get "files/start.sh" | trim | nindent 14 }}
            - start.sh
          workingDir: /var/lib/disque
          {{- end }}
          args:
            - /etc/disque/disque.conf
            - --dir
            - /var/lib/disque
            - --cluster-announce-ip
            - $(POD_IP)
            {{- if $announce.hostnames }}
            - --cluster-announce-hostname
            - $(POD_NAME).{{ $name }}.{{ .Release.Namespace }}.svc.{{ $announce.clusterDomain | default "cluster.local" }}
            {{- end }}
            {{- if .Values.plainManifest }}
            - --cluster-seeds
            {{- include "disque.seeds" . | trim | nindent 12 }}
            {{- end }}
            {{- if .Values.zones.enabled }}
            - --cluster-zone
            - $(ZONE)
            {{- end }}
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
            {{- if .Values.zones.enabled }}
            - name: ZONE
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
            {{- end }}
            - name: DISQUE_REQUIREPASS
              valueFrom:
                secretKeyRef: { name: {{ $secret }}, key: {{ quote .Values.auth.passwordKey }} }
            - name: DISQUE_CLUSTER_SECRET
              valueFrom:
                secretKeyRef: { name: {{ $secret }}, key: {{ quote .Values.auth.clusterSecretKey }} }
            # For the postStart hook, and the disque command in kubectl exec.
            - name: DISQUE_PASSWORD
              valueFrom:
                secretKeyRef: { name: {{ $secret }}, key: {{ include "disque.userPasswordKey" . | quote }} }
            {{- with .Values.auth.user }}
            - { name: DISQUE_USER, value: {{ quote . }} }
            {{- end }}
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            {{- if and .Values.tls.existingSecret .Values.tls.plaintext }}
            - { name: plaintext, containerPort: 7711 }
            - { name: clients, containerPort: {{ .Values.tls.port }} }
            {{- else }}
            - { name: clients, containerPort: 7711 }
            {{- end }}
            - { name: nodes, containerPort: 17711 }
            - { name: http, containerPort: 8711 }
          # Not ready while it loads or waits for its replicas, while its disk cannot be written, and when it leaves the
          # cluster. A node that is full or cut off stays ready, because workers must reach it.
          readinessProbe:
            httpGet: { path: "/health/ready?exclude=memory", port: http{{ $scheme }} }
            {{- include "disque.override" (list "disque.readinessProbe" .Values.readinessProbe .) | nindent 12 }}
          # Fails only if the event loop is stalled. A restart does not help a node that is loading or has a full disk.
          livenessProbe:
            httpGet: { path: /health/live, port: http{{ $scheme }} }
            {{- include "disque.override" (list "disque.livenessProbe" .Values.livenessProbe .) | nindent 12 }}
          lifecycle:
            # The Service sends new connections to a terminating pod until every machine has updated its routes.
            preStop:
              exec: { command: [sleep, "5"] }
            # After scaling down and up again, the volume holds a node that has left the cluster.
            postStart:
              exec: { command: [sh, /usr/local/bin/disque-rejoin, {{ $name }}-clients] }
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- include "disque.override" (list "disque.securityContext" .Values.securityContext .) | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/disque }
            - { name: configuration, mountPath: /etc/disque, readOnly: true }
            {{- if .Values.tls.existingSecret }}
            - { name: tls, mountPath: /etc/disque-tls, readOnly: true }
            {{- end }}
            {{- if or .Values.tls.existingSecret .Values.auth.user }}
            - { name: tls-command, mountPath: /usr/local/sbin, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: configuration
          configMap: { name: {{ $name }} }
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret: { secretName: {{ quote . }}, defaultMode: 0440 }
        {{- end }}
        {{- if or .Values.tls.existingSecret .Values.auth.user }}
        - name: tls-command
          configMap: { name: {{ $name }}, items: [{ key: disque, path: disque, mode: 0555 }] }
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- /* Kubernetes refuses to change this part too, so it has no labels. */}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size }} }
