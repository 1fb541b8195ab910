{{/*
Refuses to delete ready pods if that leaves a single node, which then refuses new jobs, or takes all three replicas of some
jobs. Other reductions only get a note.
*/}}
{{- define "disque.checkScaleDown" -}}
{{- $pods := include "disque.readySurplusPods" . | fromJsonArray -}}
{{- $allowed := ternary 0 2 (eq (int .Values.replicas) 1) -}}
{{- /* A pod stays ready for failureThreshold probes after its drain began, so ask again for that long before refusing. */ -}}
{{- $probe := .Values.readinessProbe | default dict -}}
{{- $wait := printf "%ds" (mul ($probe.periodSeconds | default 5) (add1 ($probe.failureThreshold | default 3))) -}}
{{- $deadline := now | dateModify $wait -}}
{{- range until 20000 -}}
  {{- if and (gt (len $pods) $allowed) (now.Before $deadline) -}}
    {{- $pods = include "disque.readySurplusPods" $ | fromJsonArray -}}
  {{- end -}}
{{- end -}}
{{- if gt (len $pods) $allowed -}}
  {{- $kubectl := printf "  kubectl --namespace %s" .Release.Namespace -}}
  {{- $lines := list (printf "replicas=%v would delete pods that are not drained. Run this first:" .Values.replicas) -}}
  {{- range $pods -}}
    {{- $lines = append $lines (printf "%s exec %s -- sh -c 'disque --cluster remove $(disque CLUSTER MYID)'" $kubectl .) -}}
  {{- end -}}
  {{- fail (join "\n" $lines) -}}
{{- end -}}
{{- end }}

{{/*
Prints the ready pods that this upgrade deletes as a JSON list, the last one first. Zero replicas only stop the cluster. Without
access to Kubernetes, as in `helm template`, the lookups find nothing.
*/}}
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
{{- toJson $pods -}}
{{- end }}
