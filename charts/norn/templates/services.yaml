{{- $name := include "norn.fullname" . }}
{{- $service := .Values.service }}
# The address for everybody: queries, writes, and what batch jobs push.
apiVersion: v1
kind: Service
metadata:
  {{- include "norn.metadata" (dict "root" . "name" (default $name $service.name) "component" "querier") | nindent 2 }}
  {{- include "norn.exposed" (dict "root" . "key" "service") }}
  {{- with include "norn.trafficDistribution" . }}
  trafficDistribution: {{ . }}
  {{- end }}
  selector:
    {{- include "norn.selectorOf" (dict "root" . "role" "querier") | nindent 4 }}
  ports:
    - {name: http, port: {{ $service.port }}, targetPort: {{ include "norn.portName" (include "norn.frontRole" .) }}}
{{- if has (include "norn.mode" .) (list "cluster" "single") }}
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
    {{- include "norn.selectorOf" (dict "root" . "role" "ingester") | nindent 4 }}
  ports:
    - {name: http, port: 9090, targetPort: {{ include "norn.portName" (include "norn.containerOf" (dict "root" . "role" "ingester")) }}}
    {{- if include "norn.isCluster" . }}
    - {name: grpc, port: 9095, targetPort: grpc-ingester}
    {{- end }}
    - {name: grpc-otlp, port: 4317, targetPort: grpc-otlp}
{{- end }}
{{- range $component := include "norn.sets" . | fromJsonArray }}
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
    {{- if include "norn.isCluster" $ }}
    - {name: grpc, port: {{ add (include "norn.port" $component) 5 }}, targetPort: grpc-{{ $component }}}
    {{- end }}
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
    {{- include "norn.selectorOf" (dict "root" . "role" "alertmanager") | nindent 4 }}
  ports:
    - {name: http, port: 9093, targetPort: {{ include "norn.portName" (include "norn.containerOf" (dict "root" . "role" "alertmanager")) }}}
{{- end }}
{{- if .Values.otherClusters.served }}
{{- $others := .Values.otherClusters.service }}
---
# For the queriers of other clusters, and of Thanos. Within Kubernetes its name stands for all pods, so that callers know whom else to ask.
apiVersion: v1
kind: Service
metadata:
  {{- include "norn.metadata" (dict "root" . "name" (printf "%s-clusters" $name) "component" "querier") | nindent 2 }}
  {{- include "norn.exposed" (dict "root" . "key" "otherClusters.service") }}
  {{- if eq $others.type "ClusterIP" }}
  clusterIP: None
  {{- end }}
  selector:
    {{- include "norn.selectorOf" (dict "root" . "role" "querier") | nindent 4 }}
  ports:
    - {name: grpc, port: 9096, targetPort: grpc-clusters}
{{- end }}
