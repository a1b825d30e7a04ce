{{/* How much memory a container requests: docs/design/program.md#requests-for-memory. */}}

{{/* The resources of the installed container as JSON; {} if there is none. Takes root, component and role. */}}
{{- define "norn.installedResources" -}}
{{- $name := printf "%s-%s" (include "norn.fullname" .root) .component -}}
{{- $workload := or (include "norn.installedSet" . | fromJson) (lookup "apps/v1" "Deployment" .root.Release.Namespace $name) -}}
{{- $pod := ($workload.spec).template | default dict -}}
{{- if and (not $pod) (has .component (include "norn.sets" .root | fromJsonArray)) -}}
{{- $pod = include "norn.lookupPod" (dict "root" .root "component" .component "name" (include "norn.setName" .)) | fromJson -}}
{{- end -}}
{{- $resources := dict -}}
{{- range ($pod.spec).containers }}{{ if eq .name $.role }}{{ $resources = .resources }}{{ end }}{{ end -}}
{{ toJson $resources }}
{{- end }}

{{/*
{"memory": request}, or nothing. It is that of the values, else what the container requests so far, else the limit.
Takes root, component and role, and isNew for a container that replaces none.
*/}}
{{- define "norn.memoryRequest" -}}
{{- $wanted := (index .root.Values .role).resources | default dict -}}
{{- $installed := include "norn.installedResources" . | fromJson -}}
{{- $limit := ($wanted.limits).memory -}}
{{- $isSameLimit := eq (include "norn.quantity" ($limit | default 0)) (include "norn.quantity" (($installed.limits).memory | default 0)) -}}
{{- $settings := .root.Values.memoryRequests | default dict -}}
{{- $fallback := and $wanted.requests (get ($settings.fallback | default dict) .role) -}}
{{- $kept := "" -}}
{{- if not (or $settings.equalLimits .isNew) -}}
{{- if $installed -}}
{{- $kept = and $isSameLimit ($installed.requests).memory -}}
{{- /* Kubernetes turns 1024Mi into 1Gi. Another spelling would change the hash of the template, as if the pods restarted. */ -}}
{{- if and $kept (eq (include "norn.quantity" $kept) (include "norn.quantity" ($limit | default 0))) }}{{ $kept = $limit }}{{ end -}}
{{- else if not (include "norn.canLookUp" .root) -}}
{{- $kept = $fallback -}}
{{- end -}}
{{- end -}}
{{- with or ($wanted.requests).memory $kept $limit $fallback }}{{ dict "memory" . | toJson }}{{ end -}}
{{- end }}

{{- define "norn.memoryWarnings" }}
{{- $low := list }}
{{- $raised := list }}
{{- range $role := include "norn.roles" . | fromJsonArray }}
{{- $container := dict "root" $ "role" $role "component" ($.Values.separateRoles | ternary $role (include "norn.mainComponent" $)) }}
{{- $request := (include "norn.memoryRequest" $container | default "{}" | fromJson).memory | default 0 }}
{{- $bytes := include "norn.quantity" $request | float64 }}
{{- $limit := (((index $.Values $role).resources).limits).memory | default 0 }}
{{- $before := ((include "norn.installedResources" $container | fromJson).requests).memory }}
{{- $limitBytes := include "norn.quantity" $limit | float64 }}
{{- if lt $bytes $limitBytes }}
{{- $low = append $low (printf "--set %s.resources.requests.memory=%s" $role (toJson $limit | trimAll `"`)) }}
{{- end }}
{{- if and $before (gt (minf $bytes ($limitBytes | default $bytes)) (include "norn.quantity" $before | float64)) }}
{{- $raised = append $raised (printf "%s (%v before)" $role $before) }}
{{- end }}
{{- end }}
{{- with $low }}

WARNING: some containers request less memory than Norn may use, so a full node can evict them. When the nodes have the room, upgrade with:

  {{ join " " . }}
{{- end }}
{{- with $raised }}

WARNING: these containers now request more memory: {{ join ", " . }}. A pod stays Pending until a node has that room, in the zone of its
volume if it has one. To go back, set resources.requests.memory of these roles, upgrade with doctor.allowDegraded=true, and delete the Pending pod.
{{- end }}
{{- end }}

{{/* The memory that each component's pod requests, as JSON. */}}
{{- define "norn.podSizes" -}}
{{- $pods := list -}}
{{- range $component := include "norn.components" . | fromJsonArray -}}
{{- $total := 0.0 -}}
{{- range $role := include "norn.rolesOfPod" (dict "root" $ "component" $component) | fromJsonArray -}}
{{- $request := (include "norn.memoryRequest" (dict "root" $ "role" $role "component" $component) | default "{}" | fromJson).memory | default 0 -}}
{{- $limit := (((index $.Values $role).resources).limits).memory | default $request -}}
{{- $total = addf $total (minf (include "norn.quantity" $request) (include "norn.quantity" $limit)) -}}
{{- end -}}
{{- $pods = append $pods (dict "component" $component "memoryBytes" (int64 $total)) -}}
{{- end -}}
{{ toJson $pods }}
{{- end }}
