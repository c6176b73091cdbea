{{- /*
Pods of the 0.3.0 chart mount this ConfigMap, so it stays as it is until the last of them is gone. A render without a
cluster cannot know when that is.
*/ -}}
{{- $name := include "ottla.name" . -}}
{{- $data := dict -}}
{{- if not (include "ottla.seesCluster" .) -}}
  {{- $data = dict "ottla.toml" (printf "%s\n" (include "ottla.toml" . | trim)) -}}
{{- else if lookup "v1" "ConfigMap" .Release.Namespace $name -}}
  {{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
  {{- $isNeeded := or (not $set) (ne (dig "status" "currentRevision" "" $set) (dig "status" "updateRevision" "" $set)) -}}
  {{- range (include "ottla.runningPod" . | fromJson).volumes -}}
    {{- $isNeeded = or $isNeeded (and (eq .name "config") .configMap) -}}
  {{- end -}}
  {{- if $isNeeded }}{{ $data = (lookup "v1" "ConfigMap" .Release.Namespace $name).data }}{{ end -}}
{{- end -}}
{{- with $data -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "ottla.labels" $ | nindent 4 }}
data: {{- toYaml . | nindent 2 }}
{{- end }}
