{{- if .Values.prometheusRule.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "disque.name" . }}
  {{- include "disque.metadata" . | nindent 2 }}
    {{- with .Values.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- /* The file is a symbolic link to utils/monitoring/alerts.yml, whose contents `helm package` includes. */}}
  groups:
    {{- (.Files.Get "files/alerts.yml" | fromYaml).groups | required "files/alerts.yml has no groups" | toYaml | nindent 4 }}
{{- end }}
