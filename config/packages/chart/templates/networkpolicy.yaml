{{- if (.Values.networkPolicy).enabled -}}
{{- $own := list -}}
{{- range list "ottla.selector" "ottla.jobSelector" -}}
  {{- $own = append $own (dict "podSelector" (dict "matchLabels" (include . $ | fromYaml))) -}}
{{- end -}}
{{- $clients := .Values.networkPolicy.clients | default (list (dict "podSelector" dict)) -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "ottla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "ottla.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from: {{ toJson $own }}
    - from: {{ toJson $clients }}
      ports:
        - port: 9092
        - port: 9644
        {{- range include "ottla.optionalPorts" . | fromYaml }}
        - port: {{ . }}
        {{- end }}
    {{- with .Values.networkPolicy.monitoring }}
    - from: {{ toJson . }}
      ports: [{port: 9644}]
    {{- end }}
    {{- if (.Values.external).enabled }}
    - ports: [{port: 9094}]
    {{- end }}
{{- end }}
