{{/*
The name of the StatefulSet and of most other objects: the release's name, with "disque" added unless it has that word.
A Service's name must begin with a letter and have no dots, and a StatefulSet's at most 52 characters. A name that has to be
changed for that gets a hash, so that two releases never share one.
*/}}
{{- define "disque.name" -}}
{{- $name := ternary .Release.Name (printf "%s-disque" .Release.Name) (contains "disque" .Release.Name) -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride -}}
{{- else if regexMatch "^[a-z][a-z0-9-]{0,51}$" $name -}}
{{- $name -}}
{{- else -}}
{{- printf "disque-%s-%s" (.Release.Name | replace "." "-" | trunc 36) (sha256sum .Release.Name | trunc 8) -}}
{{- end -}}
{{- end }}

{{/* Selects the release's pods. Kubernetes refuses to change the selector of an existing StatefulSet. */}}
{{- define "disque.selector" -}}
{ app: {{ include "disque.name" . }} }
{{- end }}

{{- define "disque.labels" -}}
app: {{ include "disque.name" . }}
app.kubernetes.io/name: disque
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{/* Takes the context and an object's own labels. Prints its namespace and labels: its own, the chart's, commonLabels, by priority. */}}
{{- define "disque.metadataWith" -}}
{{- $root := first . -}}
namespace: {{ quote $root.Release.Namespace }}
labels:
  {{- mergeOverwrite dict ($root.Values.commonLabels | default dict) (include "disque.labels" $root | fromYaml) (last . | default dict) | toYaml | nindent 2 }}
{{- end }}

{{- define "disque.metadata" -}}
{{ include "disque.metadataWith" (list . dict) }}
{{- end }}

{{/*
Takes a template's name, a value and the context. Prints the template's map, with the value's keys in place of its own; null
removes a key. Such defaults are not in values.yaml, because --reuse-values takes that file from the earlier chart.
*/}}
{{- define "disque.override" -}}
{{- $defaults := include (index . 0) (index . 2) -}}
{{- with index . 1 -}}
  {{- $map := fromYaml $defaults -}}
  {{- range $key, $value := . -}}
    {{- $_ := set $map $key $value -}}
    {{- if kindIs "invalid" $value }}{{ $_ = unset $map $key }}{{ end -}}
  {{- end -}}
  {{- toYaml $map -}}
{{- else -}}
  {{- $defaults -}}
{{- end -}}
{{- end }}

{{- define "disque.podSecurityContext" -}}
runAsNonRoot: true
{{- if not .Values.openShift }}
runAsUser: 10001
runAsGroup: 10001
fsGroup: 10001
{{- end }}
seccompProfile: { type: RuntimeDefault }
{{- end }}

{{- define "disque.securityContext" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: { drop: [ALL] }
{{- end }}

{{- define "disque.affinity" -}}
podAntiAffinity:
  preferredDuringSchedulingIgnoredDuringExecution:
    - weight: 100
      podAffinityTerm:
        topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels: {{ include "disque.selector" . }}
{{- end }}

{{- define "disque.readinessProbe" -}}
periodSeconds: 5
timeoutSeconds: 3
{{- end }}

{{- define "disque.livenessProbe" -}}
timeoutSeconds: 3
periodSeconds: 10
failureThreshold: 6
{{- end }}

{{/* As in Docker, a repository names its registry if its first part has a dot or a colon, or is localhost. */}}
{{- define "disque.image" -}}
{{- $registry := (.Values.global).imageRegistry -}}
{{- /* The registry may have been set for other charts, which must not move this image at an upgrade. */ -}}
{{- if and .Values.image.useGlobalRegistry $registry (kindIs "string" $registry) (not (regexMatch "^([^/]*[.:][^/]*|localhost)/" .Values.image.repository)) -}}
{{ trimSuffix "/" $registry }}/
{{- end -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "disque.serviceAccount" -}}
{{- with .Values.serviceAccount -}}
{{- if .name }}{{ .name }}{{ else if .create }}{{ include "disque.name" $ }}{{ end -}}
{{- end -}}
{{- end }}

{{- define "disque.secret" -}}
{{ .Values.auth.existingSecret | default (include "disque.name" .) }}
{{- end }}

{{/* The key of the password with which the pods' commands log in. */}}
{{- define "disque.userPasswordKey" -}}
{{- if .Values.auth.user }}{{ .Values.auth.userPasswordKey | default "user-password" }}{{ else }}{{ .Values.auth.passwordKey }}{{ end -}}
{{- end }}

{{/*
Two thirds of the memory limit, which is a Kubernetes quantity such as 1536Mi, 1.5Gi or 2G. At least 64 MiB stay free for the
server's buffers and for commands in kubectl exec, such as a backup.
*/}}
{{- define "disque.maxmemory" -}}
{{- $limit := dig "limits" "memory" "" (.Values.resources | default dict) | toString -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- $number := regexFind "^[0-9.]+(e[+]?[0-9]+)?" $limit -}}
{{- $unit := get $units (trimPrefix $number $limit) | default 0 -}}
{{- $mebibytes := div (mulf (float64 $number) $unit | int64) 1048576 -}}
{{- if lt $mebibytes 96 -}}
{{- fail (printf "resources.limits.memory must be a quantity of at least 96Mi, because maxmemory is derived from it; got %q" $limit) -}}
{{- end -}}
{{ min (div (mul $mebibytes 2) 3) (sub $mebibytes 64) }}mb
{{- end }}

{{/* The Secret for TLS, unless the client port and the HTTP port are unencrypted. */}}
{{- define "disque.tlsOnly" -}}
{{- if not .Values.tls.plaintext }}{{ .Values.tls.existingSecret }}{{ end -}}
{{- end }}

{{- define "disque.conf" -}}
appendonly yes
appendfsync everysec
maxmemory {{ include "disque.maxmemory" . }}
http-page yes
{{- if .Values.tls.existingSecret }}
{{- if .Values.tls.plaintext }}
tls-port {{ .Values.tls.port | default nil | required "tls.plaintext needs tls.port" }}
{{- else }}
port 0
tls-port 7711
tls-http yes
{{- end }}
tls-cert-file /etc/disque-tls/tls.crt
tls-key-file /etc/disque-tls/tls.key
tls-ca-cert-file /etc/disque-tls/ca.crt
tls-auth-clients {{ ternary "yes" "no" .Values.tls.clientCertificates }}
{{- else if or .Values.tls.clientCertificates .Values.tls.port }}
{{- fail "tls.clientCertificates and tls.port need tls.existingSecret" }}
{{- end }}
{{- with .Values.config }}
{{ trim . }}
{{- end }}
{{- end }}

{{/* A new node waits for its seeds, so all must exist. Prints a list in YAML. */}}
{{- define "disque.seeds" -}}
{{- $name := include "disque.name" . -}}
{{- if gt (int .Values.replicas) 1 -}}
{{- range until (min .Values.replicas 3 | int) }}
- {{ $name }}-{{ . }}.{{ $name }}:7711
{{- end }}
{{- end }}
{{- end }}
