{{/*
`helm upgrade --reuse-values` ignores this chart's values.yaml, so a value that an older chart lacks may be unset. Read
it as `(.Values.section).key`, and repeat its default.
*/}}

{{/* In a subchart, .Chart.Name is the alias, which may contain characters that are invalid in Kubernetes names. */}}
{{- define "ottla.chartName" -}}
{{- .Values.nameOverride | default .Chart.Name | lower | replace "_" "-" -}}
{{- end -}}

{{/* A StatefulSet with a name over 52 characters gets no pods, because the name and a hash must fit in a label. */}}
{{- define "ottla.name" -}}
{{- $chart := include "ottla.chartName" . -}}
{{- $name := printf "%s-%s" .Release.Name $chart -}}
{{- /* Not for aliases: a release name may contain two aliases, whose names would then collide. */ -}}
{{- if and (eq $chart "ottla") (contains $chart .Release.Name) -}}
  {{- $name = .Release.Name -}}
{{- end -}}
{{- .Values.fullnameOverride | default $name | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{/* The bootstrap host name for clients. */}}
{{- define "ottla.host" -}}
{{- printf "%s.%s.svc.%s" (include "ottla.name" .) .Release.Namespace .Values.clusterDomain -}}
{{- end -}}

{{/* The DNS suffix of the brokers' pod names. */}}
{{- define "ottla.domain" -}}
{{- printf "%s-brokers.%s.svc.%s" (include "ottla.name" .) .Release.Namespace .Values.clusterDomain -}}
{{- end -}}

{{- define "ottla.selector" -}}
app.kubernetes.io/name: {{ include "ottla.chartName" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* Not the brokers' labels, which would put the Jobs' pods into the Services. */}}
{{- define "ottla.jobSelector" -}}
app.kubernetes.io/name: {{ printf "%s-job" (include "ottla.chartName" . | trunc 59) | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "ottla.labels" -}}
{{ include "ottla.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* Empty for the namespace's default account. */}}
{{- define "ottla.serviceAccount" -}}
{{- with .Values.serviceAccount -}}
  {{- if .name }}{{ .name }}{{ else if .create }}{{ include "ottla.name" $ }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* These two are empty in an open cluster. */}}
{{- define "ottla.tlsSecret" -}}
{{- if not .Values.security.open }}{{ .Values.security.tlsSecret | default (printf "%s-generated-tls" (include "ottla.name" .)) }}{{ end -}}
{{- end -}}
{{- define "ottla.passwordSecret" -}}
{{- if not .Values.security.open }}{{ .Values.security.passwordSecret | default (printf "%s-generated-admin" (include "ottla.name" .)) }}{{ end -}}
{{- end -}}

{{/* The optional HTTP ports that are enabled, by the name of their configuration section. */}}
{{- define "ottla.httpPorts" -}}
{{- if (.Values.registry).enabled }}
registry: 8081
{{- end }}
{{- if (.Values.gateway).enabled }}
gateway: 8082
{{- end }}
{{- end -}}

{{/* The same, with the AMQP port. */}}
{{- define "ottla.optionalPorts" -}}
{{- include "ottla.httpPorts" . }}
{{- if (.Values.amqp).enabled }}
amqp: 5671
{{- end }}
{{- end -}}

{{- define "ottla.externalPort" -}}
{{- .Values.external.port | default 9094 | int -}}
{{- end -}}

{{/* The external listener's variables. It checks client certificates as strictly as the internal listener. */}}
{{- define "ottla.externalEnv" -}}
{{- $keys := pick (.Values.config.kafka | default dict) "client_certificates" "cert" "key" "ca" -}}
{{- $_ := set $keys "protocol" "SASL_SSL" -}}
{{- $_ := set $keys "listen" (ternary "[::]:9094" "0.0.0.0:9094" .Values.ipv6) -}}
{{- $port := include "ottla.externalPort" . -}}
{{- /* Variables have no arithmetic, so the broker id becomes the last digit. */ -}}
{{- with .Values.external.firstNodePort }}{{ $port = printf "%d$(OTTLA_BROKER_ID)" (div . 10) }}{{ end -}}
{{- $_ := set $keys "advertise" (printf "$(POD_NAME).%s:%s" .Values.external.domain $port) -}}
{{- if .Values.external.tlsSecret -}}
  {{- $_ := set $keys "cert" "/run/ottla/external-tls/tls.crt" -}}
  {{- $_ := set $keys "key" "/run/ottla/external-tls/tls.key" -}}
{{- end -}}
{{- range $key, $value := $keys }}
- name: OTTLA_KAFKA_LISTENER_EXTERNAL_{{ upper $key }}
  value: {{ quote $value }}
{{- end }}
{{- end -}}

{{/* The configuration file that all brokers share. */}}
{{- define "ottla.toml" -}}
{{- $name := include "ottla.name" . -}}
{{- $any := ternary "[::]" "0.0.0.0" .Values.ipv6 -}}
{{- /* At most three seeds, so that adding brokers neither changes this file nor restarts pods. */ -}}
{{- $seeds := list -}}
{{- range until (min 3 .Values.replicas | int) -}}
  {{- $seeds = append $seeds (printf "%s-%d.%s:9192" $name . (include "ottla.domain" $)) -}}
{{- end -}}
{{- $short := printf "%s.%s" $name .Release.Namespace -}}
{{- $hosts := concat (list $name $short (printf "%s.svc" $short) (include "ottla.host" .)) .Values.admin.hosts -}}
{{- $file := dict
  "broker" (dict "data_dir" "/var/lib/ottla")
  "kafka" (dict "listen" (printf "%s:9092" $any))
  "cluster" (dict "listen" (printf "%s:9192" $any) "seeds" $seeds)
  "admin" (dict "listen" (printf "%s:9644" $any) "tls" .Values.admin.tls "hosts" $hosts)
  "security" (dict "open" .Values.security.open) -}}
{{- if not .Values.security.open -}}
  {{- $_ := set $file.kafka "protocol" "SASL_SSL" -}}
  {{- $_ := set $file "tls" (dict "dir" "/run/ottla/tls") -}}
  {{- $_ := set $file.security "admin_password" "file:/run/ottla/password/password" -}}
{{- end -}}
{{- if .Values.admin.tokenSecret -}}
  {{- $_ := set $file.admin "token" "file:/run/ottla/token/token" -}}
{{- end -}}
{{- range $section, $port := include "ottla.optionalPorts" . | fromYaml -}}
  {{- $_ := set $file $section (dict "listen" (printf "%s:%v" $any $port) "tls" (not $.Values.security.open)) -}}
{{- end -}}
{{- range $section, $keys := .Values.config -}}
  {{- $ours := get $file $section | default dict -}}
  {{- range $key, $value := $keys -}}
    {{- $full := printf "%s.%s" $section $key -}}
    {{- if or (hasKey $ours $key) (has $full (list "broker.id" "kafka.advertise" "cluster.advertise" "cluster.discovery" "cluster.stop_wait_seconds")) -}}
      {{- fail (printf "config.%s is set by the chart: remove it from your values" $full) -}}
    {{- end -}}
    {{- $_ := set $ours $key $value -}}
  {{- end -}}
  {{- $_ := set $file $section $ours -}}
{{- end -}}
{{- /* Helm's toToml would write integers as floats. These values have the same syntax in JSON and TOML. */ -}}
{{- range $section, $keys := $file }}
[{{ $section }}]
{{- range $key, $value := $keys }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end -}}
