# Where clients and browsers begin: any broker that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  selector: {{- include "ottla.selector" . | nindent 4 }}
  # A login to the console holds at one broker.
  sessionAffinity: ClientIP
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: admin, port: 9644, targetPort: admin}
---
# Gives each broker its name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.name" . }}-brokers
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
    app.kubernetes.io/component: brokers
spec:
  clusterIP: None
  # A broker gets ready only after it has found the others.
  publishNotReadyAddresses: true
  selector: {{- include "ottla.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: cluster, port: 9192, targetPort: cluster}
    - {name: admin, port: 9644, targetPort: admin}
