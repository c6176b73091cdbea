{{- include "ottla.check" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ottla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
data:
  ottla.toml: | {{- include "ottla.toml" . | trim | nindent 4 }}
