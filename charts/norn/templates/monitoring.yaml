{{- $name := include "norn.fullname" . }}
{{- with .Values.metaMonitoring.serviceMonitor }}
{{- if .enabled }}
apiVersion: v1
kind: Service
metadata:
  {{- include "norn.metadata" (dict "root" $ "name" (printf "%s-metrics" $name) "component" "metrics") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "norn.selector" $ | nindent 4 }}
  ports:
    {{- range $role := include "norn.roles" $ | fromJsonArray }}
    - {name: http-{{ $role }}, port: {{ include "norn.port" $role }}, targetPort: {{ include "norn.portName" $role }}}
    {{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "norn.metadata" (dict "root" $ "name" $name "component" "metrics") | nindent 2 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "norn.selector" $ | nindent 6 }}
      app.kubernetes.io/component: metrics
  endpoints:
    {{- range $role := include "norn.roles" $ | fromJsonArray }}
    - port: http-{{ $role }}
      {{- with and (eq $role (include "norn.frontRole" $)) (include "norn.routePrefix" $) }}
      path: {{ print . "/metrics" | quote }}
      {{- end }}
      {{- with $.Values.metaMonitoring.serviceMonitor.interval }}
      interval: {{ . }}
      {{- end }}
      relabelings: [{targetLabel: job, replacement: norn}]
      {{- with $.Values.metaMonitoring.serviceMonitor.endpoint }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}
{{- with .Values.metaMonitoring.prometheusRule }}
{{- if .enabled }}
{{- $groups := (fromYaml ($.Files.Get "files/alerts.yaml")).groups }}
{{- if .runbookUrl }}
{{- range $groups }}{{ range .rules }}
{{- $_ := set .annotations "runbook_url" (printf "%s/%s.md" (trimSuffix "/" $.Values.metaMonitoring.prometheusRule.runbookUrl) .alert) }}
{{- end }}{{ end }}
{{- end }}
{{- /* The limited label has its own name and value in the alert, so that Alertmanager finds the team. */}}
{{- with $.Values.seriesLimits.label }}
{{- $label := . }}
{{- range $groups }}{{ range .rules }}
{{- if hasPrefix "NornSeries" .alert }}{{ $_ := set .labels $label "{{ $labels.value }}" }}{{ end }}
{{- end }}{{ end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "norn.metadata" (dict "root" $ "name" $name "component" "metrics") | nindent 2 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  groups:
    {{- toYaml $groups | nindent 4 }}
{{- end }}
{{- end }}
{{- with .Values.metaMonitoring.dataSource }}
{{- if .enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "norn.metadata" (dict "root" $ "name" (printf "%s-data-source" $name) "component" "metrics") | nindent 2 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
data:
  norn-data-source.yaml: |
    apiVersion: 1
    datasources:
      - name: {{ $name | quote }}
        type: prometheus
        access: proxy
        url: {{ include "norn.url" $ }}
        jsonData:
          httpMethod: POST
          prometheusType: Prometheus
          prometheusVersion: 3.5.0
          timeout: 60
          customQueryParameters: partial_response=true&timeout=55s{{ with .maxAge }}&max_age={{ . }}{{ end }}
{{- end }}
{{- end }}
{{- with .Values.metaMonitoring.dashboards }}
{{- if .enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "norn.metadata" (dict "root" $ "name" (printf "%s-dashboards" $name) "component" "metrics") | nindent 2 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  norn.json: |
    {{- $.Files.Get "files/dashboard.json" | nindent 4 }}
{{- end }}
{{- end }}
