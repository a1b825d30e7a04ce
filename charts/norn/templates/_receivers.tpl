{{/* What ingesters need to send to the receivers of prometheusConfig.remote_write. Users may have given it to scrapers or rulers. */}}

{{/* The receivers as JSON; empty if there are none, or no ingesters. */}}
{{- define "norn.receivers" -}}
{{ if include "norn.isCluster" . }}{{ with (.Values.prometheusConfig).remote_write }}{{ toJson . }}{{ end }}{{ end }}
{{- end }}

{{/* The extraVolumeMounts of scrapers and rulers with files that receivers name, and their extraVolumes, as JSON. Takes root and role. */}}
{{- define "norn.receiverVolumes" -}}
{{- $values := .root.Values -}}
{{- $receivers := and (eq .role "ingester") (include "norn.receivers" .root) | default "" -}}
{{- $paths := list -}}
{{- range concat ($values.extraVolumeMounts | default list) (($values.ingester).extraVolumeMounts | default list) }}{{ $paths = append $paths (trimSuffix "/" .mountPath) }}{{ end -}}
{{- $mounts := list -}}
{{- $volumes := list -}}
{{- range $owner := list $values.scraper $values.ruler -}}
{{- range $mount := $owner.extraVolumeMounts -}}
{{- $path := trimSuffix "/" $mount.mountPath -}}
{{- if and (not (has $path $paths)) (or (contains (printf "\"%s/" $path) $receivers) (contains (quote $path) $receivers)) -}}
{{- $paths = append $paths $path -}}
{{- $mounts = append $mounts $mount -}}
{{- range $owner.extraVolumes }}{{ if eq .name $mount.name }}{{ $volumes = append $volumes . }}{{ end }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{ dict "extraVolumeMounts" $mounts "extraVolumes" $volumes | toJson }}
{{- end }}

{{/* Fails if only the scrapers have a variable that a receiver needs. Copying it could change how ingesters reach the bucket. */}}
{{- define "norn.checkReceiverEnv" -}}
{{- $receivers := include "norn.receivers" . -}}
{{- $names := list -}}
{{- range concat (.Values.extraEnv | default list) ((.Values.ingester).extraEnv | default list) }}{{ $names = append $names .name }}{{ end -}}
{{- range (.Values.scraper).extraEnv -}}
{{- $isProxy := and (regexMatch "^(?i)https?_proxy$" .name) (contains "\"proxy_from_environment\":true" $receivers) -}}
{{- $isKey := and (regexMatch "^AWS_(ACCESS_KEY_ID|PROFILE|ROLE_ARN)$" .name) (contains "\"sigv4\":" $receivers) (not (contains "\"access_key\":" $receivers)) -}}
{{- if and (or $isProxy $isKey) (not (has .name $names)) -}}
{{- fail (printf "the ingesters send remote_write, but only scraper.extraEnv has %s: give the receiver %s, or add the variable to ingester.extraEnv" .name ($isProxy | ternary "a proxy_url" "its own sigv4 keys")) -}}
{{- end -}}
{{- end -}}
{{- end }}
