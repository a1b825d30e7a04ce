apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "norn.metadata" (dict "root" . "name" (include "norn.fullname" .)) | nindent 2 }}
data:
  norn.yml: |
    {{- include "norn.config" . | nindent 4 }}
  {{- if .Values.adminApi.enabled }}
  # The admin querier answers no other cluster.
  norn-admin.yml: |
    {{- $file := include "norn.config" . | fromYaml }}
    {{- toYaml (dict "norn" (omit $file.norn "global")) | nindent 4 }}
  {{- end }}
  objstore.yml: |
    {{- include "norn.objstore" . | nindent 4 }}
  {{- if .Values.web.configSecret }}
  http-client.yml: |
    {{- include "norn.httpClient" . | nindent 4 }}
  {{- else if .Values.web.roleSecrets }}
  {{- fail "web.roleSecrets needs web.configSecret, which holds what web.client reads: without it Norn cannot scrape those roles" }}
  {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "norn.metadata" (dict "root" . "name" (printf "%s-prometheus" (include "norn.fullname" .))) | nindent 2 }}
data:
  prometheus.yml: |
    {{- include "norn.prometheus" . | nindent 4 }}
{{- with .Values.ruleFiles }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "norn.metadata" (dict "root" $ "name" (printf "%s-rules" (include "norn.fullname" $))) | nindent 2 }}
data:
  {{- range $name, $file := . }}
  {{ $name }}: |
    {{- toYaml $file | nindent 4 }}
  {{- end }}
{{- end }}
{{- with .Values.alertmanager }}
{{- if and .config (include "norn.alertmanagerSecret" $) }}
---
# It holds the addresses of receivers, which are as good as passwords.
apiVersion: v1
kind: Secret
metadata:
  {{- include "norn.metadata" (dict "root" $ "name" (include "norn.alertmanagerSecret" $) "component" "alertmanager") | nindent 2 }}
stringData:
  alertmanager.yml: |
    {{- toYaml .config | nindent 4 }}
  {{- range $name, $text := .templates }}
  {{ $name }}: |
    {{- $text | nindent 4 }}
  {{- end }}
{{- end }}
{{- end }}
