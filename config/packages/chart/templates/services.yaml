# The bootstrap address for clients and the console. It routes to any ready broker.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  selector: {{- include "ottla.selector" . | nindent 4 }}
  # A console session is valid on only one broker.
  sessionAffinity: ClientIP
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: admin, port: 9644, targetPort: admin}
    {{- range $name, $port := include "ottla.optionalPorts" . | fromYaml }}
    - {name: {{ $name }}, port: {{ $port }}, targetPort: {{ $name }}}
    {{- end }}
---
# The headless Service that gives each broker a stable DNS name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.name" . }}-brokers
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
    app.kubernetes.io/component: brokers
spec:
  clusterIP: None
  # Brokers must resolve each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {{- include "ottla.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: cluster, port: 9192, targetPort: cluster}
    - {name: admin, port: 9644, targetPort: admin}
---
# An address that leads to any pod, and that no DNS cache can make stale. Starting brokers find each other through it.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.name" . }}-peers
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
    app.kubernetes.io/component: peers
spec:
  publishNotReadyAddresses: true
  selector: {{- include "ottla.selector" . | nindent 4 }}
  ports:
    - {name: cluster, port: 9192, targetPort: cluster}
