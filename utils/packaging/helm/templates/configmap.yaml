{{- $name := include "disque.name" . -}}
{{- /* Only the pods of the plain manifest and of chart 0.7.0 read disque.conf and the TLS command from here. */ -}}
{{- $files := dict "disque.conf" (printf "%s\n" (include "disque.conf" .)) -}}
{{- if .Values.tls.existingSecret -}}
{{- $_ := set $files "disque" (printf "%s\n" (include "disque.tlsCommand" .)) -}}
{{- end -}}
{{- if not .Values.plainManifest -}}
{{- /* While such pods may exist, their files stay unchanged. */ -}}
{{- $live := (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) -}}
{{- $isRollingOut := ne (dig "status" "currentRevision" "" $live) (dig "status" "updateRevision" "" $live) -}}
{{- if or $isRollingOut (dig "spec" "template" "metadata" "annotations" "checksum/config" "" $live) -}}
{{- $files = (lookup "v1" "ConfigMap" .Release.Namespace $name).data | default $files -}}
{{- end -}}
{{- /* The seeds are not in the pod template, so that scaling restarts no pod. */ -}}
{{- $seeds := include "disque.seeds" . | fromYamlArray | join " " -}}
{{- $_ := set $files "seeds.conf" (ternary "# A single node has no seeds.\n" (printf "cluster-seeds %s\n" $seeds) (empty $seeds)) -}}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  {{- include "disque.metadata" . | nindent 2 }}
data:
  {{- toYaml $files | nindent 2 }}
