apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "disque.name" . }}
  {{- include "disque.metadata" . | nindent 2 }}
data:
  disque.conf: |
    {{- include "disque.conf" . | nindent 4 }}
  {{- if or .Values.tls.existingSecret .Values.auth.user }}
  # This comes first on the pods' PATH, so that the postStart hook and commands in kubectl exec need no options for TLS or the user.
  disque: |
    #!/bin/sh
    case " $* " in
      *" --user"[\ =]* | *" --password"[\ =]* | *" -a "* | *" --url"[\ =]* | *" -u "*) ;;
      *) set -- ${DISQUE_USER:+--user "$DISQUE_USER"} "$@" ;;
    esac
    {{- if include "disque.tlsOnly" . }}
    case " $* " in *" -h "*) ;; *) set -- -h localhost "$@" ;; esac
    set -- --tls --cacert /etc/disque-tls/ca.crt
    {{- if .Values.tls.clientCertificates }} --cert /etc/disque-tls/tls.crt --key /etc/disque-tls/tls.key{{ end }} "$@"
    {{- end }}
    exec /usr/local/bin/disque "$@"
  {{- end }}
  {{- if not .Values.plainManifest }}
  # These are not in the pod template, so that scaling restarts no pod.
  seeds: {{ include "disque.seeds" . | fromYamlArray | join " " | quote }}
  last-pod: {{ include "disque.name" . }}-{{ sub .Values.replicas 1 | max 0 }}
  {{- end }}
