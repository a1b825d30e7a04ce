apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "norn.metadata" (dict "root" . "name" (include "norn.fullname" .)) | nindent 2 }}
data:
  norn.yml: |
    {{- include "norn.config" . | nindent 4 }}
  objstore.yml: |
    {{- include "norn.objstore" . | nindent 4 }}
  {{- if .Values.web.configSecret }}
  http-client.yml: |
    {{- include "norn.httpClient" . | nindent 4 }}
  {{- if .Values.web.roleSecrets }}
  # Without credentials, so that queriers forward the sender's: with the pods' own, every reader could write.
  forward-client.yml: |
    {{- omit .Values.web.client "basic_auth" "authorization" "bearer_token_file" "oauth2" | toYaml | nindent 4 }}
  {{- end }}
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
