{{- /* Writes a sample through the Service and reads it back. A hub and a spoke store nothing, so they are only asked whether they are ready. */}}
{{- $name := include "norn.fullname" . }}
{{- $stores := and (has (include "norn.mode" .) (list "cluster" "single")) (not (include "norn.isOldImage" .)) }}
{{- $flags := (index .Values (include "norn.containerOf" (dict "root" . "role" "querier"))).extraArgs | default dict }}
{{- $prefix := get $flags "web.route-prefix" | default (urlParse (get $flags "web.external-url")).path | trimAll "/" }}
{{- $args := list "check" ($stores | ternary "round-trip" "ready") (printf "--url=%s/%s" (include "norn.url" .) $prefix | trimSuffix "/") }}
{{- if .Values.web.configSecret }}{{ $args = append $args "--http.config.file=/etc/norn/config/http-client.yml" }}{{ end }}
{{- $mounts := print (include "norn.configMounts" (dict "root" . "name" $name)) (include "norn.webMounts" .) }}
{{ include "norn.test" (dict "root" . "component" "test" "args" $args "mounts" $mounts) }}
