{{/* Names and labels. */}}

{{- define "norn.name" -}}
{{ default .Chart.Name .Values.nameOverride | trunc 63 | trimSuffix "-" }}
{{- end }}

{{/* What all objects of a release are called after: its name, with that of the chart unless it holds it. Room is left for suffixes. */}}
{{- define "norn.fullname" -}}
{{- $name := default .Chart.Name .Values.nameOverride -}}
{{- if .Values.fullnameOverride -}}
{{ .Values.fullnameOverride | trunc 45 | trimSuffix "-" }}
{{- else if contains $name .Release.Name -}}
{{ .Release.Name | trunc 45 | trimSuffix "-" }}
{{- else -}}
{{ printf "%s-%s" .Release.Name $name | trunc 45 | trimSuffix "-" }}
{{- end }}
{{- end }}

{{- define "norn.clusterName" -}}
{{ default (include "norn.fullname" .) .Values.clusterName }}
{{- end }}

{{/* What selects the pods of a release. It never changes. */}}
{{- define "norn.selector" -}}
app.kubernetes.io/name: {{ include "norn.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "norn.labels" -}}
{{ include "norn.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{/* The start of an object. Takes root, name, component if it belongs to one, and isHook if a hook needs it. */}}
{{- define "norn.metadata" -}}
name: {{ .name }}
namespace: {{ .root.Release.Namespace }}
labels:
  {{- include "norn.labels" .root | nindent 2 }}
  {{- with .component }}
  app.kubernetes.io/component: {{ . }}
  {{- end }}
{{- if .isHook }}
{{ include "norn.beforeHooks" . }}
{{- end }}
{{- end }}

{{/* Kubernetes 1.35 has another name for PreferClose, and warns of the old one. */}}
{{- define "norn.trafficDistribution" -}}
{{- $wanted := .Values.service.trafficDistribution -}}
{{- if and (eq (toString $wanted) "PreferClose") (semverCompare ">=1.35-0" .Capabilities.KubeVersion.Version) -}}
PreferSameZone
{{- else -}}
{{ default "" $wanted }}
{{- end -}}
{{- end }}

{{/* The account of the pods of a role. With all roles in one pod there is one. */}}
{{- define "norn.account" -}}
{{- if and .root.Values.separateRoles (has .role (list "scraper" "ruler" "alertmanager")) -}}
{{ include "norn.fullname" .root }}-scraper
{{- else if .root.Values.serviceAccount.name -}}
{{ .root.Values.serviceAccount.name }}
{{- else if .root.Values.serviceAccount.create -}}
{{ include "norn.fullname" .root }}
{{- else -}}
default
{{- end }}
{{- end }}

{{/* The role behind the address for everybody. */}}
{{- define "norn.frontRole" -}}
{{ include "norn.containerOf" (dict "root" . "role" "querier") }}
{{- end }}

{{/* The path below which that role serves all routes, such as /metrics-ui; usually empty. Other roles have none. */}}
{{- define "norn.routePrefix" -}}
{{- $flags := (index .Values (include "norn.frontRole" .)).extraArgs | default dict -}}
{{- $path := hasKey $flags "web.route-prefix" | ternary (get $flags "web.route-prefix") (urlParse (get $flags "web.external-url")).path -}}
{{ with trimAll "/" $path }}/{{ . }}{{ end }}
{{- end }}

{{/* The address for everybody. */}}
{{- define "norn.url" -}}
{{ include "norn.scheme" . }}://{{ default (include "norn.fullname" .) .Values.service.name }}.{{ .Release.Namespace }}:{{ .Values.service.port }}{{ include "norn.routePrefix" . }}
{{- end }}

{{- define "norn.alertmanagerFile" -}}
/etc/norn/alertmanager/{{ and .Values.alertmanager.existingSecret .Values.alertmanager.existingSecretKey | default "alertmanager.yml" }}
{{- end }}

{{- define "norn.objstoreFile" -}}
{{- if .Values.objectStore.configSecret -}}
/etc/norn/objstore/{{ .Values.objectStore.configSecretKey | default "objstore.yml" }}
{{- else -}}
/etc/norn/config/objstore.yml
{{- end }}
{{- end }}

{{/* The Secret with alertmanager.yml; empty where nobody notifies. */}}
{{- define "norn.alertmanagerSecret" -}}
{{- with .Values.alertmanager -}}
{{- if and .config .existingSecret }}{{ fail "alertmanager.config and alertmanager.existingSecret exclude one another" }}{{ end -}}
{{- if .existingSecret -}}
{{ .existingSecret }}
{{- else if .config -}}
{{ include "norn.fullname" $ }}-alertmanager
{{- end }}
{{- end }}
{{- end }}

{{/* The Secret with the web.yml of a container, where that is not web.configSecret. Takes root, component and role. */}}
{{- define "norn.ownWebSecret" -}}
{{- if eq .component "admin" -}}
{{ required "adminApi.webConfigSecret is missing: name a Secret whose web.yml has the users who may delete series" .root.Values.adminApi.webConfigSecret }}
{{- else -}}
{{ get .root.Values.web.roleSecrets .role }}
{{- end }}
{{- end }}

{{/* The Secret with the cluster key. */}}
{{- define "norn.keySecret" -}}
{{ default (printf "%s-cluster-key" (include "norn.fullname" .)) .Values.clusterKey.existingSecret }}
{{- end }}

{{- define "norn.minio" -}}
{{ include "norn.fullname" . }}-minio
{{- end }}

{{/* The Secret with the keys of the bucket; empty where the pods have a role. */}}
{{- define "norn.bucketSecret" -}}
{{- if .Values.objectStore.existingSecret -}}
{{ .Values.objectStore.existingSecret }}
{{- else if .Values.minio.enabled -}}
{{ include "norn.minio" . }}
{{- end }}
{{- end }}
