{{- if .Values.prometheusRule.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "disque.name" . }}
  {{- include "disque.metadataWith" (list . .Values.prometheusRule.labels) | nindent 2 }}
spec:
  {{- /* The file is a copy of utils/monitoring/alerts.yml, because a link would break when the chart is copied. */}}
  {{- $groups := (.Files.Get "files/alerts.yml" | fromYaml).groups | required "files/alerts.yml has no groups" }}
  {{- if .Values.prometheusRule.releaseOnly }}
    {{- /* Only the chart's own ServiceMonitor is known to set these labels. */}}
    {{- if not .Values.serviceMonitor.enabled }}{{ fail "prometheusRule.releaseOnly needs serviceMonitor.enabled" }}{{ end }}
    {{- $limited := printf "${1}{namespace=%q,service=%q}" .Release.Namespace (include "disque.name" .) }}
    {{- range $groups }}
      {{- range .rules }}
        {{- /* Workers are no pods of the release, so their alerts cover its namespace. */}}
        {{- $selector := contains "disque_worker_" .expr | ternary (printf "${1}{namespace=%q}" $.Release.Namespace) $limited }}
        {{- $_ := set . "expr" (regexReplaceAll `\b(up|disque_\w+|process_\w+)\b` .expr $selector | replace "}{" ",") }}
      {{- end }}
    {{- end }}
  {{- end }}
  groups:
    {{- toYaml $groups | nindent 4 }}
{{- end }}
