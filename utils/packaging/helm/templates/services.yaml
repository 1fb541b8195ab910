apiVersion: v1
kind: Service
metadata:
  name: {{ include "disque.name" . }}
  {{- include "disque.metadata" . | nindent 2 }}
    app.kubernetes.io/component: nodes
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
  {{- include "disque.metadata" . | nindent 2 }}
spec:
  # Any node that is ready, for programs that do not follow HELLO, and for the dashboard.
  selector: {{ include "disque.selector" . }}
  ports:
    - { name: clients, port: 7711 }
    - { name: http, port: 8711 }
