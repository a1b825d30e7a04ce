{{/* The value `access`: its file, and what it changes in the jobs for annotated targets. */}}

{{- define "norn.access" -}}
{{- $access := deepCopy .Values.access -}}
{{- if not (hasKey $access "platform_namespaces") }}{{ $_ := set $access "platform_namespaces" (list .Release.Namespace) }}{{ end -}}
{{- include "norn.refuseSecrets" (dict "value" $access.issuers "path" "access.issuers" "secret" "a Secret, name that under secrets" "file" "/etc/norn/secrets/SECRET/KEY") -}}
{{- include "norn.checkOwnGrant" . -}}
{{ toYaml $access }}
{{- end }}

{{/* Without a grant Norn could not scrape itself, and none of its own alerts would fire. A token cannot be checked here. */}}
{{- define "norn.checkOwnGrant" -}}
{{- $client := .Values.web.configSecret | empty | ternary dict .Values.web.client -}}
{{- $user := ($client.basic_auth).username -}}
{{- $isGranted := or $client.authorization ($client.basic_auth).username_file (not (include "norn.discovers" .)) -}}
{{- range .Values.access.grants -}}
{{- $isOwn := $user | empty | ternary .anonymous (eq (toString .user) (toString $user)) -}}
{{- if and $isOwn (eq (toString .tenants) "all") (has "read" (.may | default list)) }}{{ $isGranted = true }}{{ end -}}
{{- end -}}
{{- if not $isGranted -}}
{{- fail (printf "access has no grant for Norn's own pods: set web.configSecret and web.client.basic_auth, and add {user: %s, tenants: all, may: [read, write]} to access.grants" ($user | default "NAME")) -}}
{{- end -}}
{{- end }}

{{/* Splits a job that honours labels: only targets of the platform may say whose their samples are. Takes root and job; returns a JSON list. */}}
{{- define "norn.confinedJobs" -}}
{{- $access := include "norn.access" .root | fromYaml -}}
{{- $label := $access.label | default "namespace" -}}
{{- $namespace := list "__meta_kubernetes_namespace" -}}
{{- $platform := join "|" $access.platform_namespaces -}}
{{- $confining := list (dict "source_labels" $namespace "regex" $platform "action" "drop") (dict "source_labels" $namespace "target_label" $label) -}}
{{- $owned := list -}}
{{- range $access.tenants }}{{ $owned = concat $owned ((.).values | default list) }}{{ end -}}
{{- range $name, $tenant := ne $label "namespace" | ternary $access.tenants dict -}}
{{- if and ($tenant).values (not (has $name $owned)) -}}
{{- $confining = append $confining (dict "source_labels" $namespace "regex" (regexQuoteMeta $name) "target_label" $label "replacement" (first $tenant.values | toString | replace "$" "$$")) -}}
{{- end -}}
{{- end -}}
{{- $trusting := list (dict "source_labels" $namespace "regex" $platform "action" "keep") (dict "source_labels" (list "job") "regex" (printf "%s-platform" .job.job_name) "target_label" "job" "replacement" .job.job_name) -}}
{{- $ofTenants := deepCopy .job -}}
{{- $_ := set $ofTenants "honor_labels" false -}}
{{- $_ := set $ofTenants "relabel_configs" (concat .job.relabel_configs $confining) -}}
{{- $ofPlatform := deepCopy .job -}}
{{- $_ := set $ofPlatform "job_name" (printf "%s-platform" .job.job_name) -}}
{{- $_ := set $ofPlatform "relabel_configs" (concat .job.relabel_configs $trusting) -}}
{{ list $ofTenants $ofPlatform | toJson }}
{{- end }}
