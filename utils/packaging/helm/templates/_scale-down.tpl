{{/*
Refuses to lower `replicas` while a pod that would be deleted is ready, which a drained pod never is. Zero replicas only stop
the cluster. Without access to Kubernetes, as in `helm template`, the lookups find nothing.
*/}}
{{- define "disque.checkScaleDown" -}}
{{- $pods := include "disque.readySurplusPods" . -}}
{{- /* Kubernetes notices a drain after three failed probes, so poll for that long. Templates cannot sleep: bcrypt is the pause. */ -}}
{{- $deadline := now | dateModify "25s" -}}
{{- range until 1000 -}}
  {{- if and $pods (now.Before $deadline) -}}
    {{- range until 10 }}{{ $_ := bcrypt "pause" }}{{ end -}}
    {{- $pods = include "disque.readySurplusPods" $ -}}
  {{- end -}}
{{- end -}}
{{- if $pods -}}
  {{- $lines := list (printf "replicas=%v would delete pods that are not drained. Run this first:" .Values.replicas) -}}
  {{- range splitList " " $pods -}}
    {{- $lines = append $lines (printf "  kubectl --namespace %s exec %s -- sh -c 'disque --cluster remove $(disque CLUSTER MYID)'" $.Release.Namespace .) -}}
  {{- end -}}
  {{- fail (join "\n" $lines) -}}
{{- end -}}
{{- end }}

{{/* Prints the ready pods that this upgrade would delete, the last one first. */}}
{{- define "disque.readySurplusPods" -}}
{{- $name := include "disque.name" . -}}
{{- $pods := list -}}
{{- if .Values.replicas -}}
  {{- $current := (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) | dig "spec" "replicas" 0 -}}
  {{- range untilStep (int .Values.replicas) (int $current) 1 -}}
    {{- $pod := printf "%s-%d" $name . -}}
    {{- range (lookup "v1" "Pod" $.Release.Namespace $pod) | dig "status" "conditions" list -}}
      {{- if and (eq .type "Ready") (eq .status "True") }}{{ $pods = prepend $pods $pod }}{{ end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- join " " $pods -}}
{{- end }}
