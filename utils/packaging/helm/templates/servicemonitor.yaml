{{- if .Values.serviceMonitor.enabled -}}
{{- $user := .Values.serviceMonitor.user | default .Values.auth.user -}}
{{- $key := include "disque.userPasswordKey" . -}}
{{- if .Values.serviceMonitor.user }}{{ $key = .Values.serviceMonitor.userPasswordKey | default "monitor-password" }}{{ end -}}
{{- if $user -}}
# A ServiceMonitor can take a user name only from a Secret.
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "disque.name" . }}-monitor-user
  {{- include "disque.metadata" . | nindent 2 }}
data:
  username: {{ b64enc $user | quote }}
---
{{ end -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "disque.name" . }}
  {{- include "disque.metadataWith" (list . .Values.serviceMonitor.labels) | nindent 2 }}
spec:
  # The headless service also lists the pods that are not ready.
  selector:
    matchLabels: { app: {{ include "disque.name" . }}, app.kubernetes.io/component: nodes }
  # This makes the job "disque" under any release name, which the alerts rely on.
  jobLabel: app.kubernetes.io/name
  endpoints:
    - port: http
      interval: {{ quote .Values.serviceMonitor.interval }}
      {{- if $user }}
      basicAuth:
        username: { name: {{ include "disque.name" . }}-monitor-user, key: username }
        password: { name: {{ include "disque.secret" . | quote }}, key: {{ quote $key }} }
      {{- else }}
      authorization:
        credentials: { name: {{ include "disque.secret" . | quote }}, key: {{ quote $key }} }
      {{- end }}
      # A pod's address changes with each restart, which would begin new time series.
      relabelings:
        - { sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance }
      {{- with include "disque.tlsOnly" . }}
      scheme: https
      tlsConfig:
        serverName: {{ include "disque.name" $ }}-clients
        ca:
          secret: { name: {{ quote . }}, key: ca.crt }
        {{- if $.Values.tls.clientCertificates }}
        cert:
          secret: { name: {{ quote . }}, key: tls.crt }
        keySecret: { name: {{ quote . }}, key: tls.key }
        {{- end }}
      {{- end }}
{{- end }}
