{{- $name := include "norn.fullname" . }}
{{- $all := include "norn.roles" . | fromJsonArray }}
{{- if lt (int .Values.ingester.replicas) 3 }}{{ fail (printf "ingester.replicas is %v: a cluster needs 3, so that it survives the loss of one" .Values.ingester.replicas) }}{{ end }}
{{- $components := .Values.separateRoles | ternary $all (list "ingester") }}
{{- if .Values.adminApi.enabled }}{{ $components = append $components "admin" }}{{ end }}
{{- range $component := $components }}
{{- $values := index $.Values $component }}
{{- $roles := $.Values.separateRoles | ternary (list $component) $all }}
{{- if eq $component "admin" }}{{ $values = dict "replicas" 1 }}{{ $roles = list "querier" }}{{ end }}
{{- $isSet := has $component (list "ingester" "gateway") }}
---
apiVersion: apps/v1
kind: {{ $isSet | ternary "StatefulSet" "Deployment" }}
metadata:
  {{- include "norn.metadata" (dict "root" $ "name" (printf "%s-%s" $name $component) "component" $component) | nindent 2 }}
spec:
  replicas: {{ $values.replicas }}
  minReadySeconds: {{ eq $component "ingester" | ternary 10 0 }}
  selector:
    matchLabels:
      {{- include "norn.selector" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $component }}
  template:
    {{- include "norn.pod" (dict "root" $ "component" $component "roles" $roles) | nindent 4 }}
  {{- if $isSet }}
  {{- $claim := dict "size" $values.cacheSize }}
  {{- if eq $component "ingester" }}{{ $claim = $values.persistentVolume }}{{ end }}
  serviceName: {{ $name }}-{{ $component }}
  # Ingesters wait for one another, at the first start as after a loss of power everywhere.
  podManagementPolicy: Parallel
  volumeClaimTemplates:
    - metadata:
        name: {{ $component }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $claim.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ $claim.size }}}}
  {{- else }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "norn.metadata" (dict "root" $ "name" (printf "%s-%s" $name $component) "component" $component) | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "norn.selector" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $component }}
{{- end }}
