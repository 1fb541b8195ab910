{{- $budget := .Values.podDisruptionBudget | default dict -}}
{{- if dig "enabled" true $budget -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "disque.name" . }}
  {{- include "disque.metadata" . | nindent 2 }}
spec:
  {{- /* Unlike null and "", 0 is a value. */}}
  {{- if regexMatch "^[0-9]" (toString $budget.minAvailable) }}
  minAvailable: {{ $budget.minAvailable }}
  {{- else }}
  maxUnavailable: {{ regexMatch "^[0-9]" (toString $budget.maxUnavailable) | ternary $budget.maxUnavailable 1 }}
  {{- end }}
  selector:
    matchLabels: {{ include "disque.selector" . }}
{{- end }}
