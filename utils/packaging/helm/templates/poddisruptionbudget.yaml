{{- $budget := .Values.podDisruptionBudget | default dict -}}
{{- if dig "enabled" true $budget -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "disque.name" . }}
  {{- include "disque.metadata" . | nindent 2 }}
spec:
  {{- if dig "minAvailable" "" $budget | toString }}
  minAvailable: {{ $budget.minAvailable }}
  {{- else }}
  maxUnavailable: {{ dig "maxUnavailable" 1 $budget }}
  {{- end }}
  selector:
    matchLabels: {{ include "disque.selector" . }}
{{- end }}
