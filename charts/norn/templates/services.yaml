{{- $name := include "norn.fullname" . }}
{{- $service := .Values.service }}
# The address for everybody: queries, writes, and what batch jobs push.
apiVersion: v1
kind: Service
metadata:
  {{- include "norn.metadata" (dict "root" . "name" (default $name $service.name) "component" "querier") | nindent 2 }}
  {{- with $service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $service.type }}
  {{- with include "norn.trafficDistribution" . }}
  trafficDistribution: {{ . }}
  {{- end }}
  selector:
    {{- include "norn.selector" . | nindent 4 }}
    app.kubernetes.io/component: {{ .Values.separateRoles | ternary "querier" "ingester" }}
  ports:
    - {name: http, port: {{ $service.port }}, targetPort: http-querier}
---
# Straight to the ingesters, for those who write much.
apiVersion: v1
kind: Service
metadata:
  {{- include "norn.metadata" (dict "root" . "name" (printf "%s-write" $name) "component" "ingester") | nindent 2 }}
spec:
  {{- with include "norn.trafficDistribution" . }}
  trafficDistribution: {{ . }}
  {{- end }}
  selector:
    {{- include "norn.selector" . | nindent 4 }}
    app.kubernetes.io/component: ingester
  ports:
    - {name: http, port: 9090, targetPort: http-ingester}
    - {name: grpc, port: 9095, targetPort: grpc-ingester}
    - {name: grpc-otlp, port: 4317, targetPort: grpc-otlp}
{{- range $component := .Values.separateRoles | ternary (list "ingester" "gateway") (list "ingester") }}
---
# Gives each pod a name of its own.
apiVersion: v1
kind: Service
metadata:
  {{- include "norn.metadata" (dict "root" $ "name" (printf "%s-%s" $name $component) "component" $component) | nindent 2 }}
spec:
  clusterIP: None
  # They must find one another to become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "norn.selector" $ | nindent 4 }}
    app.kubernetes.io/component: {{ $component }}
  ports:
    - {name: http, port: {{ include "norn.port" $component }}, targetPort: {{ include "norn.portName" $component }}}
    - {name: grpc, port: {{ add (include "norn.port" $component) 5 }}, targetPort: grpc-{{ $component }}}
{{- end }}
{{- if include "norn.alertmanagerSecret" . }}
---
# For programs that expect an Alertmanager at its own port. The address for everybody answers the same.
apiVersion: v1
kind: Service
metadata:
  {{- include "norn.metadata" (dict "root" . "name" (printf "%s-alertmanager" $name) "component" "alertmanager") | nindent 2 }}
spec:
  selector:
    {{- include "norn.selector" . | nindent 4 }}
    app.kubernetes.io/component: {{ .Values.separateRoles | ternary "alertmanager" "ingester" }}
  ports:
    - {name: http, port: 9093, targetPort: {{ include "norn.portName" "alertmanager" }}}
{{- end }}
{{- if .Values.otherClusters.served }}
{{- $others := .Values.otherClusters.service }}
---
# For the queriers of other clusters, and of Thanos. Within Kubernetes its name stands for all pods, so that callers know whom else to ask.
apiVersion: v1
kind: Service
metadata:
  {{- include "norn.metadata" (dict "root" . "name" (printf "%s-clusters" $name) "component" "querier") | nindent 2 }}
  {{- with $others.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $others.type }}
  {{- if eq $others.type "ClusterIP" }}
  clusterIP: None
  {{- end }}
  selector:
    {{- include "norn.selector" . | nindent 4 }}
    app.kubernetes.io/component: {{ .Values.separateRoles | ternary "querier" "ingester" }}
  ports:
    - {name: grpc, port: 9096, targetPort: grpc-clusters}
{{- end }}
