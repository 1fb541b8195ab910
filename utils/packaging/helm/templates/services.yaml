{{- $service := .Values.service | default dict -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "disque.name" . }}
  {{- include "disque.metadataWith" (list . (dict "app.kubernetes.io/component" "nodes")) | nindent 2 }}
spec:
  # Headless: each pod has a name of its own. Also before it is ready, since the nodes need each other.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "disque.selector" . }}
  ports:
    - { name: clients, port: 7711 }
    - { name: nodes, port: 17711 }
    # Prometheus scrapes each pod's /metrics here.
    - { name: http, port: 8711 }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "disque.name" . }}-clients
  {{- include "disque.metadataWith" (list . (omit ($service.labels | default dict) "app" "app.kubernetes.io/name" "app.kubernetes.io/instance")) | nindent 2 }}
  {{- with $service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with $service.type }}
  type: {{ . }}
  {{- end }}
  {{- with $service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  # Any node that is ready, for programs that do not follow HELLO, and for the dashboard.
  selector: {{ include "disque.selector" . }}
  ports:
    - { name: clients, port: 7711 }
    {{- if dig "http" true $service }}
    - { name: http, port: 8711 }
    {{- end }}
    {{- if ne (int ($service.port | default 7711)) 7711 }}
    - { name: clients-custom, port: {{ $service.port }}, targetPort: 7711 }
    {{- end }}
    {{- with .Values.tls.port }}
    {{- if eq (int .) (int $service.port) }}{{ fail "tls.port must differ from service.port" }}{{ end }}
    # Each pod gives this name to its TLS port, so the clients stay served while the end of tls.plaintext moves that.
    - { name: clients-tls, port: {{ . }}, targetPort: clients }
    {{- end }}
