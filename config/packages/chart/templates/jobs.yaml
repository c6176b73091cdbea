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
      - {action: FailJob, onExitCodes: {operator: NotIn, values: {{ $job.retried | default (list 3) | toJson }}}, onPodConditions: []}
  activeDeadlineSeconds: {{ $job.seconds }}
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels: {{- include "ottla.jobSelector" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations: {{- include "ottla.files" . | nindent 8 }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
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
            - {name: ottla-definitions, mountPath: /run/ottla/definitions, readOnly: true}
            {{- end }}
      {{- /* On a tool's first sync, the Secrets may not exist yet. A rollback must not return to one that is gone. */}}
      volumes: {{- include "ottla.volumes" (list . (ne $job.name "rollback")) | nindent 8 }}
        {{- if $job.file }}
        - {name: ottla-definitions, configMap: {name: {{ $job.file }}}}
        {{- end }}
{{- end }}
{{- end -}}

{{- $name := include "ottla.name" . -}}
{{- $replicas := int .Values.replicas -}}
{{- $running := include "ottla.runningReplicas" . | int -}}
{{- $planned := list "--config=/etc/ottla/ottla.toml" (printf "--replicas=%d" $replicas) -}}

{{- $check := concat (list "cluster" "check-change") $planned (list (printf "--next-host=%s-%d.%s." $name $replicas (include "ottla.domain" .))) -}}

{{- /* A rollback replays this Job long after it was rendered, so it must not depend on what was running then. */ -}}
{{- include "ottla.job" (dict "root" . "name" "rollback" "hook" "pre-rollback" "args" (append $check "--rollback") "seconds" 180) -}}

{{- /* The brokers of an uninstalled release would take the new Services for their own, and wait for each other. */ -}}
{{- $leaving := list -}}
{{- range until (ternary $replicas 0 .Release.IsInstall) -}}
  {{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name .) -}}
  {{- $ip := dig "status" "podIP" "" $pod -}}
  {{- if and $ip (dig "metadata" "deletionTimestamp" "" $pod) -}}
    {{- $leaving = append $leaving (printf (ternary "--await-stop=[%s]:9192" "--await-stop=%s:9192" (contains ":" $ip)) $ip) -}}
  {{- end -}}
{{- end -}}
{{- if $leaving -}}
  {{- include "ottla.job" (dict "root" . "name" "wait" "hook" "pre-install" "args" (concat (list "cluster" "finish-change") $planned $leaving) "seconds" 900) -}}
{{- end -}}

{{- if not .Values.skipChecks -}}
  {{- $args := $check -}}
  {{- range untilStep $running $replicas 1 -}}
    {{- if include "ottla.hasClaim" (list $ .) }}{{ $args = append $args (printf "--returning=%d" .) }}{{ end -}}
  {{- end -}}
  {{- if or (gt $running $replicas) (include "ottla.hasClaim" (list . $replicas)) }}{{ $args = append $args "--shrinks" }}{{ end -}}
  {{- range (include "ottla.runningPod" . | fromJson).volumes -}}
    {{- if and (eq .name "tls") .secret $.Values.security.tlsSecret (ne .secret.secretName $.Values.security.tlsSecret) -}}
      {{- $args = append $args (printf "--certificate-name=%s" (include "ottla.host" $)) -}}
      {{- range until $replicas }}{{ $args = append $args (printf "--certificate-name=%s-%d.%s" $name . (include "ottla.domain" $)) }}{{ end -}}
    {{- end -}}
  {{- end -}}
  {{- $drains := not (empty .Values.drainOnScaleDown) -}}
  {{- if $drains }}{{ $args = append $args "--drain" }}{{ end -}}
  {{- include "ottla.job" (dict "root" . "name" "check" "hook" "pre-upgrade" "args" $args "seconds" (ternary 86400 180 $drains)) -}}
{{- end -}}

{{- if and .Values.drainOnScaleDown .Values.skipChecks (gt $running $replicas) -}}
  {{- fail "skipChecks turns off the drain of drainOnScaleDown: set one of them to false" -}}
{{- end -}}

{{- /* A new topic's replication factor depends on the brokers that have joined. */ -}}
{{- if and (.Values.apply).definitions (gt $replicas $running) -}}
  {{- $args := concat (list "cluster" "finish-change") $planned (list "--await-join") -}}
  {{- include "ottla.job" (dict "root" . "name" "join" "hook" "post-upgrade" "weight" 1 "args" $args "seconds" 900) -}}
{{- end -}}

{{- if and .Values.drainOnScaleDown (not .Values.skipChecks) -}}
  {{- $args := concat (list "cluster" "finish-change") $planned -}}
  {{- include "ottla.job" (dict "root" . "name" "finish" "hook" "post-upgrade" "weight" -1 "args" $args "seconds" 900) -}}
  {{- /* Helm 3 takes the deletion of a waiting Job for its success. This one does not wait. */ -}}
  {{- if gt $running $replicas -}}
    {{- include "ottla.job" (dict "root" . "name" "confirm" "hook" "post-upgrade" "args" (append $args "--confirm") "seconds" 180) -}}
  {{- end -}}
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
  {{- /* Brokers refuse a new admin password until they have it, which takes a minute or their restart. */ -}}
  {{- $retried := ternary (list 1 3) (list 3) (not (empty (include "ottla.changesPassword" $))) -}}
  {{- include "ottla.job" (dict "root" $ "name" "apply" "hook" "post-install,post-upgrade" "weight" 2 "retried" $retried "args" $args "seconds" 900 "env" $.Values.apply.env "file" (printf "%s-definitions" $name)) -}}
{{- end }}
