{{/* Fails the installation if the brokers would refuse to start, or would be less secure than the values suggest. */}}
{{- define "ottla.check" -}}
{{- with .Values.security -}}
  {{- if and .open (or .tlsSecret .passwordSecret) -}}
    {{- fail "security.open cannot be combined with security.tlsSecret or security.passwordSecret: a cluster is either open or secured" -}}
  {{- else if not (or .open (and .tlsSecret .passwordSecret) (include "ottla.seesCluster" $)) -}}
    {{- fail "this render cannot see the cluster, so it would generate new credentials each time: set security.tlsSecret and security.passwordSecret (see docs/guides/kubernetes.md), or give every pod unauthenticated access with --set security.open=true" -}}
  {{- else if and $.Values.admin.tls .open -}}
    {{- fail "admin.tls needs the certificate of a secured cluster" -}}
  {{- end -}}
{{- end -}}

{{- if (.Values.gateway).enabled -}}
  {{- if .Values.security.open -}}
    {{- fail "gateway.enabled needs a secured cluster: the gateway serves records to other hosts only with credentials" -}}
  {{- else if eq (dig "kafka" "client_certificates" "none" .Values.config) "required" -}}
    {{- fail "gateway.enabled cannot be combined with config.kafka.client_certificates=required: the gateway connects with only its caller's password or token" -}}
  {{- end -}}
{{- end -}}
{{- if (.Values.amqp).enabled -}}
  {{- if .Values.security.open -}}
    {{- fail "amqp.enabled needs a secured cluster: the AMQP port serves other hosts only with credentials" -}}
  {{- else if eq (dig "kafka" "client_certificates" "none" .Values.config) "required" -}}
    {{- fail "amqp.enabled cannot be combined with config.kafka.client_certificates=required: the AMQP port connects with only its client's password" -}}
  {{- end -}}
{{- end -}}
{{- if (.Values.external).enabled -}}
  {{- if .Values.security.open -}}
    {{- fail "external.enabled needs a secured cluster: security.open would give full access to clients outside Kubernetes" -}}
  {{- else if not .Values.external.domain -}}
    {{- fail "external.enabled needs external.domain: each broker advertises POD.DOMAIN" -}}
  {{- else if and .Values.external.firstNodePort (gt (int .Values.replicas) 10) -}}
    {{- fail "external.firstNodePort supports at most 10 brokers: use load balancers or a proxy" -}}
  {{- end -}}
{{- end -}}

{{- if .Values.rackFromZone -}}
  {{- if semverCompare "<1.35.0-0" .Capabilities.KubeVersion.Version -}}
    {{- fail (printf "rackFromZone needs Kubernetes 1.35 or later, which copies a node's zone to its pods, but the version is %s (with `helm template`, set --kube-version)" .Capabilities.KubeVersion.Version) -}}
  {{- end -}}
  {{- $hasRack := dig "broker" "rack" "" .Values.config -}}
  {{- range .Values.env -}}
    {{- $hasRack = or $hasRack (eq .name "OTTLA_BROKER_RACK") -}}
  {{- end -}}
  {{- if $hasRack -}}
    {{- fail "rackFromZone sets the rack: remove config.broker.rack and OTTLA_BROKER_RACK from your values" -}}
  {{- end -}}
{{- end -}}
{{- if and .Values.topologySpreadConstraints (eq (.Values.zoneSpread | default "") "DoNotSchedule") -}}
  {{- fail "topologySpreadConstraints replaces zoneSpread: add the zone constraint to that list, and remove zoneSpread" -}}
{{- end -}}

{{- range $label, $_ := .Values.podLabels -}}
  {{- if or (hasKey (include "ottla.labels" $ | fromYaml) $label) (eq $label "topology.kubernetes.io/zone") -}}
    {{- fail (printf "the label %s is reserved: remove it from podLabels" $label) -}}
  {{- end -}}
{{- end -}}
{{- range .Values.extraVolumes -}}
  {{- if has .name (list "data" "config" "tls" "password" "token" "external-tls" "rack" "ottla-definitions") -}}
    {{- fail (printf "the volume name %s is reserved: rename it in extraVolumes" .name) -}}
  {{- end -}}
{{- end -}}
{{- if and (.Values.serviceAccount).annotations (not (.Values.serviceAccount).create) -}}
  {{- fail "serviceAccount.annotations needs serviceAccount.create=true: the chart does not change an existing account" -}}
{{- end -}}
{{- range $annotation, $_ := .Values.podAnnotations -}}
  {{- if has $annotation (list "ottla/config" "ottla/current-profile" "ottla/profile") -}}
    {{- fail (printf "the annotation %s is reserved: remove it from podAnnotations" $annotation) -}}
  {{- end -}}
{{- end -}}

{{- include "ottla.checkStorage" . -}}
{{- if not .Values.skipChecks }}{{ include "ottla.checkRunning" . }}{{ end -}}
{{- end -}}
