{{- define "ottla.job" }}
{{- $job := . }}
{{- with .root }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "ottla.name" . }}-{{ $job.name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $job.hook }}
    helm.sh/hook-weight: {{ $job.weight | default 0 | quote }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # Exit code 3 means that no broker has responded yet.
  backoffLimit: 6
  podFailurePolicy:
    rules:
      # The schema of Kubernetes 1.28 requires onPodConditions.
      - {action: FailJob, onExitCodes: {operator: NotIn, values: [3]}, onPodConditions: []}
  activeDeadlineSeconds: {{ $job.seconds }}
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels: {{- include "ottla.jobSelector" . | nindent 8 }}
      annotations: {{- include "ottla.files" . | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- include "ottla.podSettings" . | nindent 6 }}
      containers:
        - name: ottla
          {{- include "ottla.image" . | nindent 10 }}
          args: {{ toJson $job.args }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 512Mi}
          env:
            - {name: POD_NAME, value: {{ include "ottla.name" . }}-0}
            - {name: OTTLA_BROKER_ID, value: "0"}
            {{- include "ottla.env" . | nindent 12 }}
            {{- with $job.env }}{{ toYaml . | nindent 12 }}{{ end }}
          volumeMounts: {{- include "ottla.mounts" . | nindent 12 }}
            {{- if $job.file }}
            - {name: definitions, mountPath: /run/ottla/definitions, readOnly: true}
            {{- end }}
      {{- /* On a tool's first sync, the Secrets may not exist yet. */}}
      volumes: {{- include "ottla.volumes" (list . true) | nindent 8 }}
        {{- if $job.file }}
        - {name: definitions, configMap: {name: {{ $job.file }}}}
        {{- end }}
{{- end }}
{{- end -}}

{{- $name := include "ottla.name" . -}}
{{- $replicas := int .Values.replicas -}}
{{- $running := include "ottla.runningReplicas" . | int -}}
{{- $planned := list "--config=/etc/ottla/ottla.toml" (printf "--replicas=%d" $replicas) -}}

{{- if not .Values.skipChecks -}}
  {{- $args := concat (list "cluster" "check-change") $planned (list (printf "--next-host=%s-%d.%s." $name $replicas (include "ottla.domain" .))) -}}
  {{- range untilStep $running $replicas 1 -}}
    {{- if include "ottla.hasClaim" (list $ .) }}{{ $args = append $args (printf "--returning=%d" .) }}{{ end -}}
  {{- end -}}
  {{- $drains := not (empty .Values.drainOnScaleDown) -}}
  {{- if $drains }}{{ $args = append $args "--drain" }}{{ end -}}
  {{- include "ottla.job" (dict "root" . "name" "check" "hook" "pre-upgrade,pre-rollback" "args" $args "seconds" (ternary 86400 180 $drains)) -}}
{{- end -}}

{{- if and .Values.drainOnScaleDown (not .Values.skipChecks) -}}
  {{- $args := concat (list "cluster" "finish-change") $planned -}}
  {{- include "ottla.job" (dict "root" . "name" "finish" "hook" "post-upgrade" "args" $args "seconds" 900) -}}
  {{- /* Before it creates a hook, Helm deletes the object of that name. It gets here only if the brokers were removed. */ -}}
  {{- range untilStep $replicas $running 1 }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $name }}-{{ . }}
  namespace: {{ $.Release.Namespace | quote }}
  annotations:
    helm.sh/hook: post-upgrade
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: none.ottla.invalid
  resources: {requests: {storage: 1Mi}}
  {{- end -}}
{{- end -}}

{{- with (.Values.apply).definitions }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-definitions
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "ottla.labels" $ | nindent 4 }}
data:
  definitions.json: {{ toJson . | quote }}
  {{- $args := list "apply" "--file=/run/ottla/definitions/definitions.json" -}}
  {{- range $.Values.apply.prune }}{{ $args = append $args (printf "--prune=%s" .) }}{{ end -}}
  {{- range $.Values.apply.allowLoss }}{{ $args = append $args (printf "--allow-loss=%s" .) }}{{ end -}}
  {{- include "ottla.job" (dict "root" $ "name" "apply" "hook" "post-install,post-upgrade" "weight" 2 "args" $args "seconds" 900 "env" $.Values.apply.env "file" (printf "%s-definitions" $name)) -}}
{{- end }}
