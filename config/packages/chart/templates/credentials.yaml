{{- /*
The generated Secrets are hooks, so that a rollback or an uninstall leaves them alone. Each is rendered only if it is
missing or outdated, and Helm then replaces it.
*/ -}}
{{- define "ottla.generatedSecret" }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ .name }}
  namespace: {{ .root.Release.Namespace | quote }}
  labels: {{- include "ottla.labels" .root | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    # After the check of the change, unless the check needs it.
    helm.sh/hook-weight: {{ .weight | default 1 | quote }}
    ottla/version: {{ quote .version }}
    ottla/names: {{ quote .names }}
data:
  {{- range $key, $value := .data }}
  {{ $key }}: {{ b64enc $value }}
  {{- end }}
{{- end -}}

{{- if and (not .Values.security.open) (include "ottla.seesCluster" .) -}}
{{- if include "ottla.generatesPassword" . -}}
  {{- $version := .Values.security.passwordVersion | default 1 | int -}}
  {{- include "ottla.generatedSecret" (dict "root" . "name" (include "ottla.passwordSecret" .) "version" $version "names" "admin" "data" (dict "password" (randAlphaNum 32))) -}}
{{- end -}}

{{- if not .Values.security.tlsSecret -}}
  {{- $caName := printf "%s-generated-ca" (include "ottla.name" .) -}}
  {{- $stored := lookup "v1" "Secret" .Release.Namespace $caName -}}
  {{- $short := printf "%s.%s" (include "ottla.name" .) .Release.Namespace -}}
  {{- $names := list (include "ottla.host" .) (printf "*.%s" (include "ottla.domain" .)) (include "ottla.name" .) $short (printf "%s.svc" $short) "localhost" -}}
  {{- $names = append $names (dig "cluster" "tls_name" "broker.ottla.internal" .Values.config) | concat .Values.admin.hosts -}}
  {{- if (.Values.external).enabled }}{{ $names = append $names (printf "*.%s" .Values.external.domain) }}{{ end -}}
  {{- $name := include "ottla.tlsSecret" . -}}
  {{- $present := lookup "v1" "Secret" .Release.Namespace $name | dig "metadata" "annotations" dict -}}
  {{- $had := get $present "ottla/version" | int -}}
  {{- $version := .Values.security.certificateVersion | default 1 | int -}}
  {{- /* Names are only added, because a rollback does not bring an older certificate back. */ -}}
  {{- $known := get $present "ottla/names" | splitList "," | compact -}}
  {{- $names = concat $known $names | uniq -}}
  {{- if or (not $stored) (gt $version $had) (gt (len $names) (len $known)) -}}
    {{- $ca := "" -}}
    {{- if $stored -}}
      {{- $ca = buildCustomCert (get $stored.data "ca.crt") (get $stored.data "ca.key") -}}
    {{- else -}}
      {{- $ca = genCA (printf "Ottla CA for %s" $short | trunc 64) 7300 -}}
      {{- include "ottla.generatedSecret" (dict "root" . "name" $caName "version" 1 "names" "" "data" (dict "ca.crt" $ca.Cert "ca.key" $ca.Key)) -}}
    {{- end -}}
    {{- $signed := genSignedCert "ottla" (list "127.0.0.1") $names 3650 $ca -}}
    {{- $data := dict "ca.crt" $ca.Cert "tls.crt" $signed.Cert "tls.key" $signed.Key -}}
    {{- include "ottla.generatedSecret" (dict "root" . "name" $name "version" (max $version $had) "names" (join "," $names) "weight" (ternary -1 1 (and (not (empty $stored)) (not $present))) "data" $data) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
