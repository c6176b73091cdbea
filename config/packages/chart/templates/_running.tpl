{{/* Compares the values with what is running. `lookup` finds nothing in a render without a cluster. */}}

{{/* Not empty if this render can see the cluster. */}}
{{- define "ottla.seesCluster" -}}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace "" }}true{{ end -}}
{{- end -}}

{{/* The running pods' spec. Pods outlive their StatefulSet while its volumes are being grown. */}}
{{- define "ottla.runningPod" -}}
{{- $name := include "ottla.name" . -}}
{{- $pod := lookup "v1" "Pod" .Release.Namespace (printf "%s-0" $name) -}}
{{- $spec := ternary dict (dig "spec" dict $pod) (hasKey (dig "metadata" dict $pod) "deletionTimestamp") -}}
{{- lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "template" "spec" $spec | toJson -}}
{{- end -}}

{{/* The running number of brokers, or else the new one. */}}
{{- define "ottla.runningReplicas" -}}
{{- lookup "apps/v1" "StatefulSet" .Release.Namespace (include "ottla.name" .) | dig "spec" "replicas" .Values.replicas -}}
{{- end -}}

{{/* Takes the root context and a broker id. Not empty if that broker's claim exists. */}}
{{- define "ottla.hasClaim" -}}
{{- $root := first . -}}
{{- $claim := lookup "v1" "PersistentVolumeClaim" $root.Release.Namespace (printf "data-%s-%d" (include "ottla.name" $root) (last . | int)) -}}
{{- if and $claim (not $claim.metadata.deletionTimestamp) }}true{{ end -}}
{{- end -}}

{{/* Not empty if the generated admin password is missing, or older than the values ask for. */}}
{{- define "ottla.generatesPassword" -}}
{{- if not (or .Values.security.open .Values.security.passwordSecret) -}}
  {{- $had := lookup "v1" "Secret" .Release.Namespace (include "ottla.passwordSecret" .) | dig "metadata" "annotations" "ottla/version" 0 | int -}}
  {{- if gt (.Values.security.passwordVersion | default 1 | int) $had }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* Not empty if the running brokers have another admin password than they will have. */}}
{{- define "ottla.changesPassword" -}}
{{- range (include "ottla.runningPod" . | fromJson).volumes -}}
  {{- if and (eq .name "password") .secret -}}
    {{- if or (include "ottla.generatesPassword" $) (ne .secret.secretName (include "ottla.passwordSecret" $)) }}true{{ end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* The API server rewrites a quantity such as 1024Gi. */}}
{{- define "ottla.bytes" -}}
{{- $units := dict "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 "m" 0.001 -}}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) -}}
{{- mulf (toString . | trimSuffix $unit | float64) (get $units $unit | default 1) | ceil | int64 -}}
{{- end -}}

{{- define "ottla.checkStorage" -}}
{{- $name := include "ottla.name" . -}}
{{- $kubectl := printf "kubectl --namespace %s" .Release.Namespace -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
  {{- $claim := (first .spec.volumeClaimTemplates).spec -}}
  {{- $size := $claim.resources.requests.storage -}}
  {{- $growth := sub (include "ottla.bytes" $.Values.storage.size) (include "ottla.bytes" $size) -}}
  {{- if ne ($claim.storageClassName | default "") $.Values.storage.className -}}
    {{- fail (printf "storage.className cannot change: set it to %q again" ($claim.storageClassName | default "")) -}}
  {{- else if lt $growth 0 -}}
    {{- fail (printf "storage.size cannot shrink: set it to %s again" $size) -}}
  {{- else if gt $growth 0 -}}
    {{- $claims := list -}}
    {{- range until (int .spec.replicas) }}{{ $claims = append $claims (printf "data-%s-%d" $name .) }}{{ end -}}
    {{- $patch := dict "spec" (dict "resources" (dict "requests" (dict "storage" $.Values.storage.size))) | toJson -}}
    {{- fail (printf "to raise storage.size from %s, run these commands, which stop no broker, and then repeat the upgrade:\n  %s patch pvc %s --patch '%s'\n  %s delete statefulset %s --cascade=orphan" $size $kubectl (join " " $claims) $patch $kubectl $name) -}}
  {{- end -}}
{{- else -}}
  {{- range until (int .Values.replicas) -}}
    {{- $claim := printf "data-%s-%d" $name . -}}
    {{- $size := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim | dig "spec" "resources" "requests" "storage" $.Values.storage.size -}}
    {{- if gt (sub (include "ottla.bytes" $.Values.storage.size) (include "ottla.bytes" $size)) 0 -}}
      {{- fail (printf "the claim %s has only %s: grow it with `%s patch pvc`, or set storage.size=%s" $claim $size $kubectl $size) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- define "ottla.checkRunning" -}}
{{- $name := include "ottla.name" . -}}
{{- $pod := include "ottla.runningPod" . | fromJson -}}
{{- $skip := " (skipChecks=true overrides this)" -}}
{{- $mounted := dict -}}
{{- range $volume := $pod.volumes }}{{ with .secret }}{{ $_ := set $mounted $volume.name .secretName }}{{ end }}{{ end -}}
{{- $wanted := dict "tls" (include "ottla.tlsSecret" .) "password" (include "ottla.passwordSecret" .) -}}

{{- /* Each pod, because a pod can be older than its StatefulSet's template. */ -}}
{{- range $id := until (include "ottla.runningReplicas" . | int) -}}
  {{- range lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name $id) | dig "spec" "volumes" list -}}
    {{- if and (eq .name "config") .configMap -}}
      {{- fail (printf "the pod %s-%d is from a chart before 0.4.0: first upgrade to the 0.4.0 chart, wait until every pod is replaced, and run `ottla cluster upgrade --apply` in a pod%s" $name $id $skip) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- if $pod -}}
  {{- if and .Values.security.open $mounted.tls -}}
    {{- fail (printf "the running cluster is secured, and the chart cannot open it: remove security.open%s" $skip) -}}
  {{- else if not (or .Values.security.open $mounted.tls) -}}
    {{- fail (printf "the running cluster is open, and the chart cannot secure it: set security.open=true, or see docs/guides/security.md#secure-a-running-cluster%s" $skip) -}}
  {{- end -}}
  {{- range (first $pod.containers).env -}}
    {{- if and (eq .name "OTTLA_CLUSTER_ADVERTISE") (not (hasSuffix (printf ".svc.%s:9192" $.Values.clusterDomain) .value)) -}}
      {{- fail (printf "this would rename the running brokers: set clusterDomain=%s again%s" (splitList ".svc." .value | last | trimSuffix ":9192") $skip) -}}
    {{- end -}}
  {{- end -}}
  {{- $needs := dict "tls" (list "tls.crt" "tls.key" "ca.crt") "external-tls" (list "tls.crt" "tls.key") "password" (list "password") "token" (list "token") -}}
  {{- $own := list .Values.security.tlsSecret .Values.security.passwordSecret .Values.admin.tokenSecret (.Values.external).tlsSecret -}}
  {{- range $volume, $secret := include "ottla.secrets" . | fromYaml -}}
    {{- /* An extra object that names the Secret may be about to create it. */ -}}
    {{- if and (has $secret $own) (ne $secret (get $mounted $volume)) (not (contains $secret (include (print $.Template.BasePath "/extra-objects.yaml") $))) -}}
      {{- $found := lookup "v1" "Secret" $.Release.Namespace $secret -}}
      {{- if not $found }}{{ fail (printf "the Secret %s does not exist: create it, or correct the value that names it%s" $secret $skip) }}{{ end -}}
      {{- range get $needs $volume -}}
        {{- if not (hasKey ($found.data | default dict) .) }}{{ fail (printf "the Secret %s lacks the key %s%s" $secret . $skip) }}{{ end -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
  {{- range $volume, $secret := $wanted -}}
    {{- $key := printf "%sSecret" $volume -}}
    {{- if and $secret (ne $secret (get $mounted $volume)) (not (get $.Values.security $key)) -}}
      {{- fail (printf "this would replace the running credentials with generated ones: set security.%s=%s again%s" $key (get $mounted $volume) $skip) -}}
    {{- end -}}
  {{- end -}}
{{- else -}}
  {{- $selector := include "ottla.selector" . | fromYaml -}}
  {{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items -}}
    {{- $labels := .spec.selector.matchLabels | default dict -}}
    {{- /* The aliases of a subchart share the release. */ -}}
    {{- $isOurs := or $.Chart.IsRoot (deepEqual $labels $selector) (eq (dig "annotations" "ottla/chart" "" .metadata) $.Chart.Name) -}}
    {{- $isBroker := eq (first .spec.template.spec.containers).name "ottla" -}}
    {{- if and $.Release.IsUpgrade $isOurs $isBroker (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) -}}
      {{- fail (printf "this would replace the brokers with empty ones named %s: set fullnameOverride=%s and nameOverride=%s%s" $name .metadata.name (get $labels "app.kubernetes.io/name") $skip) -}}
    {{- end -}}
  {{- end -}}
  {{- if include "ottla.hasClaim" (list . .Values.replicas) -}}
    {{- fail (printf "an earlier release had more than %v brokers: raise replicas, or delete the claims of the removed ones, such as data-%s-%v%s" .Values.replicas $name .Values.replicas $skip) -}}
  {{- end -}}
{{- end -}}

{{- /* Credentials are generated only for a cluster without data. */ -}}
{{- if or $pod (include "ottla.hasClaim" (list . 0)) -}}
  {{- range $volume, $secret := $wanted -}}
    {{- $key := printf "%sSecret" $volume -}}
    {{- $source := ternary (printf "%s-generated-ca" $name) $secret (eq $volume "tls") -}}
    {{- if and $secret (not (get $.Values.security $key)) (not (lookup "v1" "Secret" $.Release.Namespace $source)) -}}
      {{- fail (printf "the cluster has data, but the Secret %s does not exist: restore it, or set security.%s or security.open as before%s" $source $key $skip) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}
