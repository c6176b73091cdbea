{{/* What the brokers' pods and the Jobs have in common. */}}

{{- define "ottla.image" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
# Shows in `kubectl describe pod` why the container exited.
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end -}}

{{- define "ottla.podSettings" -}}
automountServiceAccountToken: false
# Ottla needs none of the variables that describe Services.
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The variables that follow POD_NAME and OTTLA_BROKER_ID. */}}
{{- define "ottla.env" -}}
- name: OTTLA_KAFKA_ADVERTISE
  value: $(POD_NAME).{{ include "ottla.domain" . }}:9092
- name: OTTLA_CLUSTER_ADVERTISE
  value: $(POD_NAME).{{ include "ottla.domain" . }}:9192
{{- /* The final dots skip the search domains. */}}
- name: OTTLA_CLUSTER_DISCOVERY
  value: {{ include "ottla.name" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}.:9192,{{ include "ottla.domain" . }}.:9192
{{- /* The last 30 seconds of the grace period are for the clean shutdown. */}}
- name: OTTLA_CLUSTER_STOP_WAIT_SECONDS
  value: {{ sub (.Values.terminationGracePeriodSeconds | default 600 | int) 30 | min 86400 | quote }}
- name: XDG_CONFIG_HOME
  value: /etc/ottla/home
{{- if (.Values.external).enabled }}{{ include "ottla.externalEnv" . }}{{ end }}
{{- with .Values.env }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* The Secrets to mount, by the name of their volume. */}}
{{- define "ottla.secrets" -}}
{{- $all := dict "tls" (include "ottla.tlsSecret" .) "password" (include "ottla.passwordSecret" .) "token" .Values.admin.tokenSecret -}}
{{- if (.Values.external).enabled }}{{ $_ := set $all "external-tls" .Values.external.tlsSecret }}{{ end -}}
{{- range $volume, $secret := $all }}{{ if $secret }}
{{ $volume }}: {{ quote $secret }}
{{- end }}{{ end }}
{{- end -}}

{{/* The pod's files. As annotations, they change only when the pod is replaced. */}}
{{- define "ottla.files" -}}
ottla/config: | {{- include "ottla.toml" . | trim | nindent 2 }}
ottla/current-profile: pod
ottla/profile: | {{- include "ottla.profile" . | trim | nindent 2 }}
{{- end -}}

{{/* The profile with which commands in a pod need no flags. */}}
{{- define "ottla.profile" -}}
{{- if .Values.security.open }}
bootstrap.servers=127.0.0.1:9092,{{ include "ottla.host" . }}:9092
{{- else }}
{{- $mechanism := without (dig "security" "mechanisms" (list "SCRAM-SHA-256") .Values.config) "OAUTHBEARER" | first -}}
{{- if not $mechanism -}}
  {{- fail "config.security.mechanisms needs PLAIN or a SCRAM mechanism: the chart's Jobs authenticate as admin" -}}
{{- end }}
{{- /* The pod names resolve even while no pod is ready. */}}
bootstrap.servers={{ include "ottla.host" . }}:9092{{ range until (min 3 .Values.replicas | int) }},{{ include "ottla.name" $ }}-{{ . }}.{{ include "ottla.domain" $ }}:9092{{ end }}
security.protocol=SASL_SSL
sasl.mechanism={{ $mechanism }}
sasl.username=admin
ottla.password.file=/run/ottla/password/password
ssl.ca.location=/run/ottla/tls/ca.crt
{{- if eq (dig "kafka" "client_certificates" "none" .Values.config) "required" }}
ssl.certificate.location=/run/ottla/tls/tls.crt
ssl.key.location=/run/ottla/tls/tls.key
{{- end }}
{{- end }}
{{- end -}}

{{- define "ottla.mounts" -}}
- {name: config, mountPath: /etc/ottla, readOnly: true}
{{- range $volume, $_ := include "ottla.secrets" . | fromYaml }}
- {name: {{ $volume }}, mountPath: /run/ottla/{{ $volume }}, readOnly: true}
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* Takes the root context, and whether the Secrets may be missing. */}}
{{- define "ottla.volumes" -}}
{{- $isOptional := last . -}}
{{- with first . -}}
- name: config
  downwardAPI:
    items:
      - {path: ottla.toml, fieldRef: {fieldPath: "metadata.annotations['ottla/config']"}}
      - {path: home/ottla/profiles/current, fieldRef: {fieldPath: "metadata.annotations['ottla/current-profile']"}}
      - {path: home/ottla/profiles/pod.properties, fieldRef: {fieldPath: "metadata.annotations['ottla/profile']"}}
{{- range $volume, $secret := include "ottla.secrets" . | fromYaml }}
- name: {{ $volume }}
  secret:
    secretName: {{ quote $secret }}
    # 0440
    defaultMode: 288
    {{- if $isOptional }}
    optional: true
    {{- end }}
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end -}}
{{- end -}}
