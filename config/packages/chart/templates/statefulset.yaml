{{- include "ottla.check" . -}}
{{- $scheme := ternary "HTTPS" "HTTP" .Values.admin.tls -}}
{{- $zoneSpread := .Values.zoneSpread | default "ScheduleAnyway" -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "ottla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
  annotations:
    ottla/chart: {{ quote .Chart.Name }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "ottla.name" . }}-brokers
  # A new cluster becomes ready only once all seeds are running, so the pods cannot start one by one.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  updateStrategy:
    type: {{ .Values.updateStrategy }}
  selector:
    matchLabels: {{- include "ottla.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ottla.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations: {{- include "ottla.files" . | nindent 8 }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- with include "ottla.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds | default 600 | int }}
      {{- include "ottla.podSettings" . | nindent 6 }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{ toJson . }}
      {{- end }}
      {{- if and (not .Values.topologySpreadConstraints) (ne $zoneSpread "None") }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ $zoneSpread }}
          labelSelector:
            matchLabels: {{- include "ottla.selector" . | nindent 14 }}
      {{- end }}
      affinity:
        {{- if .Values.rackFromZone }}
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - {key: topology.kubernetes.io/zone, operator: Exists}
        {{- end }}
        podAntiAffinity:
          {{- $brokers := dict "matchLabels" (include "ottla.selector" . | fromYaml) }}
          {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $brokers }}
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $term | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: {{- list (dict "weight" 100 "podAffinityTerm" $term) | toYaml | nindent 12 }}
          {{- end }}
      containers:
        - name: ottla
          {{- include "ottla.image" . | nindent 10 }}
          args: [serve, --config, /etc/ottla/ottla.toml]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: OTTLA_BROKER_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            {{- if .Values.rackFromZone }}
            - name: OTTLA_BROKER_RACK
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            {{- end }}
            {{- include "ottla.env" . | nindent 12 }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: cluster, containerPort: 9192}
            - {name: admin, containerPort: 9644}
            {{- range $name, $port := include "ottla.optionalPorts" . | fromYaml }}
            - {name: {{ $name }}, containerPort: {{ $port }}}
            {{- end }}
            {{- if (.Values.external).enabled }}
            - {name: external, containerPort: 9094}
            {{- end }}
          # The admin port opens when the broker is ready. Until then it may be recovering logs or waiting for peers.
          startupProbe:
            httpGet: {path: /healthz, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 1
            timeoutSeconds: 2
            failureThreshold: 3600
          # Not /readyz, which also succeeds while a broker is still copying its partitions.
          readinessProbe:
            httpGet: {path: /caught-up, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 7
          livenessProbe:
            httpGet: {path: /healthz, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ottla}
            {{- if .Values.rackFromZone }}
            # A missing label gives an empty variable, which means no rack, and the image has no shell to check for it.
            # The kubelet refuses to start a container whose subPathExpr has an empty variable.
            - {name: rack, mountPath: /run/ottla/rack, subPathExpr: $(OTTLA_BROKER_RACK), readOnly: true}
            {{- end }}
            {{- include "ottla.mounts" . | nindent 12 }}
      volumes: {{- include "ottla.volumes" (list . false) | nindent 8 }}
        {{- if .Values.rackFromZone }}
        # Not an emptyDir, which would make `kubectl drain` refuse to evict the pod.
        - name: rack
          downwardAPI:
            items:
              - path: .zone
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size | quote }}
