{{/*
What the notes say about values that have no effect. Failing instead would stop the upgrade of a release that has them.
Values that the chart's own files set for all modes, such as storage classes and limits, are not named.
*/}}
{{- define "norn.unusedWarnings" }}
{{- $values := .Values }}
{{- $mode := include "norn.mode" . }}
{{- $inMode := printf "in mode %s" $mode }}
{{- $roles := include "norn.roles" . | fromJsonArray }}
{{- $components := include "norn.components" . | fromJsonArray }}
{{- /* The reason for each key. */}}
{{- $unused := dict }}
{{- /* Those of values.yaml, which a template cannot read. */}}
{{- $replicas := dict "ingester" 3 "querier" 2 "gateway" 2 "scraper" 2 "compactor" 1 "ruler" 2 "alertmanager" 2 "standalone" 1 }}
{{- range $role, $default := $replicas }}
{{- $own := index $values $role | default dict }}
{{- if not (has $role $components) }}
  {{- $keys := list }}
  {{- /* The admin querier has a pod of its own. */}}
  {{- if not (and (eq $role "querier") $values.adminApi.enabled) }}
    {{- $keys = list "podAnnotations" "podLabels" "nodeSelector" "tolerations" "priorityClassName" "topologySpreadConstraints" "preStopSeconds" "terminationGracePeriodSeconds" }}
    {{- /* values-eks.yaml has the ingester's. */}}
    {{- if ne $role "ingester" }}{{ $keys = append $keys "affinity" }}{{ end }}
  {{- end }}
  {{- $reason := "without separateRoles, since all roles run in the ingester's pods" }}
  {{- if not (has $role $roles) }}
    {{- $reason = and (eq $role "alertmanager") (eq $mode "cluster") | ternary "without alertmanager.config or alertmanager.existingSecret" $inMode }}
    {{- $keys = concat $keys (list "extraArgs" "extraEnv" "extraVolumes" "extraVolumeMounts" "extraContainers" "initContainers") }}
  {{- end }}
  {{- if ne (int ($own.replicas | default $default)) $default }}{{ $keys = append $keys "replicas" }}{{ end }}
  {{- range $keys }}{{ if get $own . }}{{ $_ := set $unused (printf "%s.%s" $role .) $reason }}{{ end }}{{ end }}
{{- end }}
{{- end }}
{{- if and (eq $mode "cluster") (ne (toString $values.ingester.zoneSpread) "DoNotSchedule") }}
  {{- range list "minZones" "onePerNode" }}{{ if get $values.ingester . }}{{ $_ := set $unused (print "ingester." .) "without ingester.zoneSpread DoNotSchedule" }}{{ end }}{{ end }}
{{- end }}
{{- if has $mode (list "hub" "spoke") }}
  {{- range $key, $value := $values.retention }}{{ if $value }}{{ $_ := set $unused (print "retention." $key) $inMode }}{{ end }}{{ end }}
{{- end }}
{{- if not $values.seriesLimits.label }}
  {{- range list "series" "overrides" }}{{ if get $values.seriesLimits . }}{{ $_ := set $unused (print "seriesLimits." .) "without seriesLimits.label" }}{{ end }}{{ end }}
{{- end }}
{{- if and $values.serviceAccount.annotations (not $values.serviceAccount.create) }}{{ $_ := set $unused "serviceAccount.annotations" "without serviceAccount.create" }}{{ end }}
{{- if and $values.serviceAccount.scraperAnnotations (not $values.separateRoles) }}{{ $_ := set $unused "serviceAccount.scraperAnnotations" "without separateRoles" }}{{ end }}
{{- if and $values.alertmanager.templates (not $values.alertmanager.config) }}{{ $_ := set $unused "alertmanager.templates" "without alertmanager.config" }}{{ end }}
{{- range $key, $reason := $unused }}

WARNING: {{ $key }} has no effect {{ $reason }}.
{{- end }}
{{- end }}
