{{- if (.Values.external).enabled }}
{{- range until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" (include "ottla.name" $) . }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}-ext
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "ottla.labels" $ | nindent 4 }}
    app.kubernetes.io/component: external
  {{- with $.Values.external.annotations }}
  annotations: {{ toJson . | replace "{host}" (printf "%s.%s" $pod $.Values.external.domain) }}
  {{- end }}
spec:
  {{- $type := ternary (dict "type" "NodePort") dict (not (empty $.Values.external.firstNodePort)) }}
  {{- merge $type ($.Values.external.service | default dict) (dict "type" "LoadBalancer") | toYaml | nindent 2 }}
  # A broker can lead partitions while it catches up on others, and while it waits to stop.
  publishNotReadyAddresses: true
  selector: {{- include "ottla.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - {name: external, port: {{ include "ottla.externalPort" $ }}, targetPort: external{{ if $.Values.external.firstNodePort }}, nodePort: {{ add $.Values.external.firstNodePort . }}{{ end }}}
{{- end }}
{{- end }}
