{{/*
Refuses to delete several ready pods if that leaves a single node, which refuses new jobs, or takes all three replicas of some
jobs. Smaller steps only get a note: a pod stays ready for 15 seconds after its drain began, and scripts scale down sooner.
*/}}
{{- define "disque.checkScaleDown" -}}
{{- $pods := include "disque.readySurplusPods" . | fromJsonArray -}}
{{- if gt (len $pods) (min .Values.replicas 2) -}}
  {{- $kubectl := printf "  kubectl --namespace %s" .Release.Namespace -}}
  {{- $lines := list (printf "replicas=%v would delete pods that are still ready. Drain them, and wait until Kubernetes has noticed:" .Values.replicas) -}}
  {{- range $pods -}}
    {{- $lines = append $lines (printf "%s exec %s -- sh -c 'disque --cluster remove $(disque CLUSTER MYID)'" $kubectl .) -}}
  {{- end -}}
  {{- $lines = append $lines (printf "%s wait --for=condition=Ready=false pod %s" $kubectl (join " " $pods)) -}}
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
