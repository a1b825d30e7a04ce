{{- /* Writes a sample through the Service and reads it back. What takes no samples is only asked whether it is ready. */}}
{{- $name := include "norn.fullname" . }}
{{- $stores := and (has (include "norn.mode" .) (list "cluster" "single")) (not (include "norn.isReadOnly" .)) }}
{{- $args := list "check" ($stores | ternary "round-trip" "ready") (print "--url=" (include "norn.url" .)) }}
{{- if .Values.web.configSecret }}{{ $args = append $args "--http.config.file=/etc/norn/config/http-client.yml" }}{{ end }}
{{- $mounts := print (include "norn.configMounts" (dict "root" . "name" $name)) (include "norn.webMounts" .) }}
{{ include "norn.test" (dict "root" . "component" "test" "args" $args "mounts" $mounts) }}
