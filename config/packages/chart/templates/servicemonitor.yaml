{{- if .Values.serviceMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "ottla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "ottla.selector" . | nindent 6 }}
      app.kubernetes.io/component: brokers
  endpoints:
    - port: admin
      interval: {{ .Values.serviceMonitor.interval }}
      relabelings:
        # The alert rules treat each job as one cluster.
        - {targetLabel: job, replacement: "{{ .Release.Namespace }}/{{ include "ottla.name" . }}", action: replace}
        # A pod's address changes at each restart; its name does not.
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance, action: replace}
      {{- if .Values.admin.tls }}
      scheme: https
      tlsConfig:
        serverName: {{ include "ottla.host" . }}
        ca:
          secret: {name: {{ include "ottla.tlsSecret" . | quote }}, key: ca.crt}
      {{- end }}
      {{- with .Values.admin.tokenSecret }}
      authorization:
        credentials: {name: {{ quote . }}, key: token}
      {{- end }}
{{- end }}
