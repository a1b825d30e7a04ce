{{/* Helm cannot derive the values of one subchart from another's, so this names those that no longer lead to Norn. */}}
{{- define "stack.addressWarning" }}
{{- $norn := .Subcharts.norn }}
{{- $host := printf "%s://%s" (include "norn.scheme" $norn) ($norn.Values.service.name | default (include "norn.fullname" $norn)) }}
{{- $prefix := include "norn.routePrefix" $norn }}
{{- $url := printf "%s:%v%s" $host $norn.Values.service.port $prefix }}
{{- $default := "http://norn:9090" }}
{{- $grafana := (index .Values "kube-prometheus-stack").grafana | default dict }}
{{- $sources := dig "enabled" true $grafana | ternary ($grafana.sidecar).datasources dict }}
{{- $adapter := index .Values "prometheus-adapter" }}
{{- $stale := list }}
{{- range $key, $given := dict "url" ($sources).url "alertmanager.url" (($sources).alertmanager).url }}
{{- if eq (toString $given) $default }}{{ $stale = append $stale (printf "kube-prometheus-stack.grafana.sidecar.datasources.%s=%s" $key $url) }}{{ end }}
{{- end }}
{{- if and $adapter.enabled (eq (printf "%s:%v%s" $adapter.prometheus.url $adapter.prometheus.port ($adapter.prometheus.path | default "")) $default) }}
{{- $stale = append $stale (printf "prometheus-adapter.prometheus.url=%s,prometheus-adapter.prometheus.port=%v,prometheus-adapter.prometheus.path=%s" $host $norn.Values.service.port $prefix) }}
{{- end }}
{{- if and $stale (ne $url $default) }}

WARNING: Norn is at {{ $url }}, but its clients still ask {{ $default }}. Upgrade again with:
{{ range $stale }}
    --set {{ . }}
{{- end }}
{{- end }}
{{- end }}
