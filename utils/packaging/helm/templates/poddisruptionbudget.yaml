apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "disque.name" . }}
  {{- include "disque.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "disque.selector" . }}
