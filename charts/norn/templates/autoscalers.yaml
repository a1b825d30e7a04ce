{{- range $role := list "querier" "gateway" "scraper" "compactor" "ruler" }}
{{- $values := index $.Values $role }}
{{- if ($values.autoscaling).enabled }}
{{- $scaling := $values.autoscaling }}
{{- if not (has $role (include "norn.components" $ | fromJsonArray)) }}
{{- fail (printf "%s.autoscaling needs pods of that role alone: set separateRoles in mode cluster" $role) }}
{{- end }}
{{- $min := $scaling.minReplicas | default (include "norn.replicas" (dict "root" $ "component" $role)) | int }}
{{- $max := $scaling.maxReplicas | default (mul 3 $min) | int }}
{{- if lt $max $min }}{{ fail (printf "%s.autoscaling.maxReplicas is below the minimum of %d" $role $min) }}{{ end }}
{{- $isSet := has $role (include "norn.sets" $ | fromJsonArray) }}
{{- $name := printf "%s-%s" (include "norn.fullname" $) $role }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  {{- include "norn.metadata" (dict "root" $ "name" $name "component" $role) | nindent 2 }}
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: {{ $isSet | ternary "StatefulSet" "Deployment" }}
    name: {{ and $isSet (include "norn.setName" (dict "root" $ "component" $role)) | default $name }}
  minReplicas: {{ $min }}
  maxReplicas: {{ $max }}
  {{- with $scaling.metrics }}
  metrics: {{ toJson . }}
  {{- else }}
  {{- if not (($values.resources).requests).cpu }}{{ fail (printf "%s.autoscaling needs %s.resources.requests.cpu, or metrics" $role $role) }}{{ end }}
  # Not memory, which caches fill whatever the load; and not sidecars.
  metrics:
    - type: ContainerResource
      containerResource:
        name: cpu
        container: {{ $role }}
        target: {type: Utilization, averageUtilization: {{ $scaling.targetCPUUtilizationPercentage | default 70 }}}
  {{- end }}
  {{- with $scaling.behavior }}
  behavior: {{ toJson . }}
  {{- else }}
  # Each pod that goes takes a cache with it, or hands over targets, rule groups or jobs.
  behavior:
    scaleDown:
      stabilizationWindowSeconds: 600
      policies: [{type: Pods, value: 1, periodSeconds: 300}]
  {{- end }}
{{- end }}
{{- end }}
