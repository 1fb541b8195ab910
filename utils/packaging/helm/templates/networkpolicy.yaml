{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "disque.name" . }}
  {{- include "disque.metadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{ include "disque.selector" . }}
  policyTypes: [Ingress]
  ingress:
    # The pods also use each other's client port, for disque --cluster and to rejoin.
    - ports: [{ port: 17711 }, { port: 7711 }]
      from:
        - podSelector:
            matchLabels: {{ include "disque.selector" . }}
    - ports: [{ port: 7711 }, { port: 8711 }{{ with .Values.tls.port }}, { port: {{ . }} }{{ end }}]
      {{- with .Values.networkPolicy.clientsFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
