{{/* The files that the processes read. */}}

{{/* norn.yml: which cluster this is, and where its blocks are. */}}
{{- define "norn.config" -}}
{{- $name := include "norn.fullname" . -}}
{{- $mode := include "norn.mode" . -}}
norn:
  {{- if ne $mode "hub" }}
  cluster:
    name: {{ include "norn.clusterName" . | quote }}
    {{- if include "norn.hasKey" . }}
    key_file: /etc/norn/cluster-key/key
    {{- end }}
  {{- end }}
  {{- if eq $mode "cluster" }}
    {{- $set := include "norn.setName" (dict "root" . "component" "ingester") }}
    shards: {{ .Values.ingester.shards }}
    # Who founded the cluster and whom to ask for it: these three for ever, however many there are.
    ingesters:
      {{- range until 3 }}
      - {name: {{ $set }}-{{ . }}, address: "{{ $set }}-{{ . }}.{{ $name }}-ingester:9095"}
      {{- end }}
    {{- with .Values.clusterTls }}
    {{- if .enabled }}
    tls:
      cert_file: /etc/norn/cluster-tls/tls.crt
      key_file: /etc/norn/cluster-tls/tls.key
      ca_file: /etc/norn/cluster-tls/ca.crt
      optional: {{ .optional }}
    {{- end }}
    {{- end }}
  {{- end }}
  {{- if has $mode (list "cluster" "single" "readonly") }}
  storage:
    path: /data
    {{- with .Values.recovery.logShippingInterval }}
    log_shipping_interval: {{ . }}
    {{- end }}
    {{- if include "norn.isReadOnly" . }}
    read_only_bucket: true
    {{- end }}
    {{- with .Values.retention.raw | default (include "norn.retentionFloor" .) }}
    retention_time: {{ . }}
    {{- end }}
    {{- with .Values.retention.undoWindow }}
    undo_window: {{ . }}
    {{- end }}
    {{- with index .Values.retention "5m" }}
    retention_5m: {{ . }}
    {{- end }}
    {{- with index .Values.retention "1h" }}
    retention_1h: {{ . }}
    {{- end }}
    {{- with .Values.retention.size }}
    retention_size: {{ regexReplaceAll "i$" . "iB" }}
    {{- end }}
    {{- with .Values.retention.rules }}
    retention_rules: {{ toJson . }}
    {{- end }}
  {{- end }}
  {{- if include "norn.hasBucket" . }}
  objstore_file: {{ include "norn.objstoreFile" . | trimPrefix "/etc/norn/config/" }}
  gateway:
    cache_size: {{ include "norn.cacheSize" . }}
  {{- end }}
  {{- if .Values.access }}
  access_file: access.yml
  {{- end }}
  {{- if eq .Values.usage false }}
  usage: false
  {{- end }}
  {{- include "norn.global" . | nindent 2 }}
  {{- if include "norn.discovers" . }}
  {{- include "norn.operator" . | nindent 2 }}
  {{- end }}
{{- end }}

{{/* Changes with the settings that take a new process. prometheus.yml and the list of other clusters are reloaded. */}}
{{- define "norn.checksum" -}}
{{- $norn := (include "norn.config" . | fromYaml).norn -}}
{{- $_ := set $norn "global" (omit ($norn.global | default dict) "clusters") -}}
{{ print (toJson $norn) (include "norn.objstore" .) | sha256sum }}
{{- end }}

{{/* 15d if prometheusConfig has a shorter retention. Installations with such values keep 15d, so obeying them would delete samples. */}}
{{- define "norn.retentionFloor" -}}
{{- $units := dict "y" 31536000 "w" 604800 "d" 86400 "h" 3600 "m" 60 "s" 1 "ms" 0 -}}
{{- $seconds := 0 -}}
{{- range regexFindAll "[0-9]+[a-z]+" ((((.Values.prometheusConfig.storage).tsdb).retention).time | default "" | toString) -1 }}
{{- $seconds = add $seconds (mul (regexFind "[0-9]+" . | atoi) (get $units (regexFind "[a-z]+" .))) }}
{{- end }}
{{- if and $seconds (lt $seconds (mul 15 $units.d)) }}15d{{ end -}}
{{- end }}

{{/* Not empty if Helm can ask the cluster. Argo CD and `helm template` cannot. */}}
{{- define "norn.canLookUp" -}}
{{ if or (lookup "v1" "ServiceAccount" .Release.Namespace "default") (lookup "v1" "Namespace" "" "kube-system") }}true{{ end }}
{{- end }}

{{/* norn.global: which other clusters are read, and whether they may ask this one; nothing where there are none. */}}
{{- define "norn.global" -}}
{{- $others := .Values.otherClusters -}}
{{- $global := eq (include "norn.mode" .) "hub" | ternary (dict "clusters" list) dict -}}
{{- if $others.served }}{{ $_ := set $global "listen_address" ":9096" }}{{ end -}}
{{- if $others.allowUnauthenticated }}{{ $_ := set $global "allow_unauthenticated" true }}{{ end -}}
{{- range $key := list "tls" "clusters" "thanos" }}
{{- with index $others $key }}{{ $_ := set $global $key . }}{{ end }}
{{- end }}
{{- with $global }}
{{- dict "global" . | toYaml }}
{{- end }}
{{- end }}

{{/* Nine tenths of the volume, in the form that Norn reads. */}}
{{- define "norn.cacheSize" -}}
{{- $size := toString .Values.gateway.cacheSize -}}
{{- $units := dict "Mi" 20 "Gi" 30 "Ti" 40 -}}
{{- $unit := regexFind "[MGT]i$" $size -}}
{{- if not $unit }}{{ fail (printf "gateway.cacheSize is %q, expected a size like 10Gi" $size) }}{{ end -}}
{{- $bytes := trimSuffix $unit $size | int64 -}}
{{- range until (index $units $unit | int) }}{{ $bytes = mul $bytes 2 }}{{ end -}}
{{ div (mul $bytes 9) 10 }}B
{{- end }}

{{/* objstore.yml, as Thanos has it. */}}
{{- define "norn.objstore" -}}
{{- $extra := .Values.objectStore.extraConfig | default dict -}}
{{- if or $extra.secret_key $extra.session_token }}{{ fail "objectStore.extraConfig has a secret, which would end in a ConfigMap: use objectStore.existingSecret or configSecret" }}{{ end -}}
{{- range list "service_account" "storage_account_key" "storage_connection_string" "client_secret" -}}
  {{- if get $extra . }}{{ fail (printf "objectStore.extraConfig.%s is a secret, which would end in a ConfigMap: use objectStore.configSecret" .) }}{{ end -}}
{{- end -}}
{{ mergeOverwrite (include "norn.plainObjstore" . | fromYaml) (dict "config" $extra) | toYaml }}
{{- end }}

{{- define "norn.plainObjstore" -}}
{{- $store := .Values.objectStore -}}
{{- $type := include "norn.storeType" . -}}
type: {{ $type }}
config:
{{- if eq $type "AZURE" }}
  {{- /* With configSecret, only the checksum reads this file. */}}
  {{- if not (or $store.storageAccount $store.configSecret) }}{{ fail "objectStore.storageAccount is missing: name the account that has the container" }}{{ end }}
  storage_account: {{ $store.storageAccount | quote }}
  container: {{ $store.bucket | quote }}
  {{- with $store.endpoint }}
  endpoint: {{ quote . }}
  {{- end }}
{{- else if eq $type "GCS" }}
  bucket: {{ $store.bucket | quote }}
  {{- with $store.endpoint }}
  endpoint: {{ print "https://" . | quote }}
  {{- end }}
{{- else }}
  bucket: {{ $store.bucket | quote }}
  {{- if .Values.minio.enabled }}
  endpoint: "{{ include "norn.minio" . }}:9000"
  region: us-east-1
  insecure: true
  {{- else if $store.endpoint }}
  endpoint: {{ $store.endpoint | quote }}
  {{- else if $store.region }}
  endpoint: "s3.{{ $store.region }}.amazonaws.{{ get (dict "cn" "com.cn" "eusc" "eu") (splitList "-" $store.region | first) | default "com" }}"
  {{- else }}
  # The name of the bucket leads to its region; the pods' AWS_REGION must name the same.
  endpoint: s3.amazonaws.com
  bucket_lookup_type: virtual-hosted
  {{- end }}
  {{- if and $store.region (not .Values.minio.enabled) }}
  region: {{ $store.region }}
  {{- end }}
  {{- if and $store.insecure (not .Values.minio.enabled) }}
  insecure: true
  {{- end }}
{{- end }}
{{- with $store.prefix }}
prefix: {{ . | quote }}
{{- end }}
{{- end }}

{{/* norn.operator: which resources of prometheus-operator are read; nothing where none is wanted. */}}
{{- define "norn.operator" -}}
{{- $values := .Values -}}
{{- $selectors := dict -}}
{{- range $key, $value := dict "service_monitor" "serviceMonitor" "pod_monitor" "podMonitor" "probe" "probe" "scrape_config" "scrapeConfig" "rule" "rule" "alertmanager_config" "alertmanagerConfig" }}
{{- $objects := index $values (printf "%sSelector" $value) -}}
{{- $namespaces := index $values (printf "%sNamespaceSelector" $value) -}}
{{- if not (or (kindIs "invalid" $objects) (and (eq $key "rule") (eq (include "norn.mode" $) "spoke"))) }}
{{- $selectors = set $selectors (printf "%s_selector" $key) $objects }}
{{- if not (kindIs "invalid" $namespaces) }}
{{- $selectors = set $selectors (printf "%s_namespace_selector" $key) $namespaces }}
{{- end }}
{{- end }}
{{- end }}
{{- if hasKey $selectors "alertmanager_config_selector" }}
{{- if not (include "norn.alertmanagerSecret" .) }}{{ fail "alertmanagerConfigSelector needs alertmanager.config or alertmanager.existingSecret, with the root route" }}{{ end }}
{{- with $values.alertmanagerConfigMatcherStrategy }}{{ $selectors = set $selectors "alertmanager_config_matcher_strategy" . }}{{ end }}
{{- end }}
{{- if $selectors }}
{{- with $values.enforcedNamespaceLabel }}{{ $selectors = set $selectors "enforced_namespace_label" . }}{{ end }}
{{- if kindIs "slice" $values.excludedFromEnforcement }}{{ $selectors = set $selectors "excluded_from_enforcement" $values.excludedFromEnforcement }}{{ end }}
{{- with $values.enforcedSampleLimit }}{{ $selectors = set $selectors "enforced_sample_limit" (int64 .) }}{{ end }}
{{- with $values.enforcedTargetLimit }}{{ $selectors = set $selectors "enforced_target_limit" (int64 .) }}{{ end }}
{{- with $values.fileNamespaces }}{{ $selectors = set $selectors "file_namespaces" . }}{{ end }}
{{- dict "operator" $selectors | toYaml }}
{{- end }}
{{- end }}

{{/* Fails if there is a secret anywhere in a value. Takes value and its path; and secret and file, which say where it belongs. */}}
{{- define "norn.refuseSecrets" -}}
{{- $key := splitList "." .path | last -}}
{{- $fault := printf "%s is a secret, which would end in a ConfigMap: put it into %s, and" .path .secret -}}
{{- if not .value -}}
{{- else if or (has $key (list "password" "credentials" "bearer_token" "client_secret" "client_certificate_key" "auth_token")) (hasSuffix ".tls_config.key" .path) -}}
{{- fail (printf "%s write %s_file: %s" $fault $key .file) -}}
{{- else if regexMatch `\.http_headers\..+\.secrets$` .path -}}
{{- fail (printf "%s write files: [%s]" $fault .file) -}}
{{- else if has (lower $key) (list "secret_key" "session_token" "token" "api_key" "application_credential_secret" "authorization" "proxy-authorization") | and (not (kindIs "map" .value)) -}}
{{- fail (printf "%s use a key that names a file, or a variable in extraEnv" $fault) -}}
{{- else if kindIs "map" .value -}}
{{- range $name, $value := .value }}{{ include "norn.refuseSecrets" (dict "value" $value "path" (printf "%s.%s" $.path $name) "secret" $.secret "file" $.file) }}{{ end -}}
{{- else if kindIs "slice" .value -}}
{{- range .value }}{{ include "norn.refuseSecrets" (dict "value" . "path" $.path "secret" $.secret "file" $.file) }}{{ end -}}
{{- else if and (ne $key "regex") (regexMatch `^\w+://[^/?#:]*:[^/?#]+@` (toString .value)) -}}
{{- fail (printf "%s has a password, which would end in a ConfigMap: put it into %s, and use basic_auth with password_file: %s, or proxy_from_environment" .path .secret .file) -}}
{{- end -}}
{{- end }}

{{/* http-client.yml: how pods ask one another. */}}
{{- define "norn.httpClient" -}}
{{- include "norn.refuseSecrets" (dict "value" .Values.web.client "path" "web.client" "secret" "the Secret of web.configSecret" "file" "/etc/norn/web/KEY") -}}
{{- toYaml .Values.web.client }}
{{- end }}

{{- define "norn.scheme" -}}
{{ if and .Values.web.configSecret (hasKey .Values.web.client "tls_config") }}https{{ else }}http{{ end }}
{{- end }}

{{/* prometheus.yml: what is scraped without further ado, and what the user says. */}}
{{- define "norn.prometheus" -}}
{{- $user := deepCopy .Values.prometheusConfig -}}
{{- include "norn.refuseSecrets" (dict "value" $user "path" "prometheusConfig" "secret" "a Secret, name that under secrets" "file" "/etc/norn/secrets/SECRET/KEY") -}}
{{- $named := list -}}
{{- range $user.scrape_configs }}{{ $named = append $named .job_name }}{{ end -}}
{{- $jobs := list -}}
{{- $defaults := fromYaml (tpl (.Files.Get "files/scrape-jobs.yaml") .) -}}
{{- with $defaults.Error }}{{ fail . }}{{ end -}}
{{- range $key := include "norn.discovers" . | empty | ternary list (list "norn" "apiserver" "kubelet" "annotations" "blackboxExporter") }}
{{- /* A ServiceMonitor finds Norn as well, and Norn reads those. */}}
{{- if and (index $.Values.scrape $key) (not (and (eq $key "norn") $.Values.metaMonitoring.serviceMonitor.enabled)) }}
{{- range index $defaults $key }}
{{- if has .job_name $named }}
{{- else if and $.Values.access (eq $key "annotations") }}{{ $jobs = concat $jobs (include "norn.confinedJobs" (dict "root" $ "job" .) | fromJsonArray) }}
{{- else }}{{ $jobs = append $jobs . }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- $global := dict "scrape_interval" .Values.scrapeInterval -}}
{{- with .Values.externalLabels }}{{ $_ := set $global "external_labels" . }}{{ end -}}
{{- $global = mergeOverwrite $global (default dict $user.global) -}}
{{- $rules := list -}}
{{- range $name, $_ := .Values.ruleFiles }}{{ $rules = append $rules (print "/etc/norn/rules/" $name) }}{{ end -}}
{{- if include "norn.receives" . }}{{ $rules = append $rules "/etc/norn/config/spokes.yml" }}{{ end -}}
{{- $own := dict "global" $global "scrape_configs" (concat $jobs (default list $user.scrape_configs)) -}}
{{- with concat $rules (default list $user.rule_files) }}{{ $_ := set $own "rule_files" . }}{{ end -}}
{{- /* Here and not in norn.yml: this file is followed without a restart. */}}
{{- with .Values.seriesLimits }}
{{- if or .label .total }}
{{- $overrides := dict -}}
{{- range $value, $limit := .overrides }}{{ $_ := set $overrides $value (int64 $limit) }}{{ end -}}
{{- $limits := dict "label" .label "series" (int64 .series) "series_total" (int64 .total) "overrides" $overrides -}}
{{- $_ := set $own "norn" (dict "limits" $limits) }}
{{- end }}
{{- end }}
{{- mergeOverwrite $user $own | toYaml }}
{{- end }}
