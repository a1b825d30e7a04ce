{{/* What containers mount. A list of mounts is YAML with name, path and source, from which both volumes and volumeMounts follow. */}}

{{/* The configuration files. Takes root, and name: that of the ConfigMaps. */}}
{{- define "norn.configMounts" }}
- {name: config, path: /etc/norn/config, source: {configMap: {name: {{ .name }}}}}
{{- if ne (include "norn.mainComponent" .root) "standalone" }}
- {name: prometheus, path: /etc/norn/prometheus, source: {configMap: {name: {{ .name }}-prometheus}}}
{{- end }}
{{- end }}

{{/* The value `secrets`. Takes root, optional, and names if not all are wanted. A volume's name, unlike a Secret's, has no dots and at most 63 characters. */}}
{{- define "norn.secretMounts" }}
{{- range hasKey . "names" | ternary .names .root.Values.secrets }}
- name: secret-{{ regexMatch `^[^.]{1,56}$` . | ternary . (sha256sum . | trunc 16) }}
  path: /etc/norn/secrets/{{ . }}
  source: {secret: {secretName: {{ . }}{{ if $.optional }}, optional: true{{ end }}}}
{{- end }}
{{- end }}

{{- define "norn.bucketMounts" }}
{{- with include "norn.bucketSecret" . }}
- {name: bucket-keys, path: /etc/norn/bucket-keys, source: {secret: {secretName: {{ . }}}}}
{{- end }}
{{- with .Values.objectStore.configSecret }}
- {name: objstore, path: /etc/norn/objstore, source: {secret: {secretName: {{ . }}}}}
{{- end }}
{{- end }}

{{- define "norn.webMounts" }}
{{- with .Values.web.configSecret }}
- {name: web, path: /etc/norn/web, source: {secret: {secretName: {{ . }}}}}
{{- end }}
{{- end }}

{{/* What a caller of the ingesters needs. Takes root, role and optional. */}}
{{- define "norn.memberMounts" }}
{{- if include "norn.hasKey" .root }}
- {name: cluster-key, path: /etc/norn/cluster-key, source: {secret: {secretName: {{ include "norn.keySecret" .root }}{{ if .optional }}, optional: true{{ end }}}}}
{{- end }}
{{- if .root.Values.clusterTls.enabled }}
- {name: tls-{{ .role }}, path: /etc/norn/cluster-tls, source: {secret: {secretName: {{ include "norn.fullname" .root }}-{{ .role }}-tls{{ if .optional }}, optional: true{{ end }}}}}
{{- end }}
{{- end }}

{{/* Keys and certificates. Takes root and role. */}}
{{- define "norn.credentialMounts" }}
{{- include "norn.memberMounts" . }}
{{- include "norn.webMounts" .root }}
{{- end }}

{{/* How much of the node's disk a container uses; empty for none. Takes root, component and role. */}}
{{- define "norn.nodeDisk" -}}
{{- $values := .root.Values -}}
{{- if include "norn.hasSpokeClaim" .root }}
{{- else if eq (include "norn.mode" .root) "spoke" }}1Gi
{{- else if $values.ephemeralClaims }}
{{- else if eq .role "compactor" }}{{ $values.compactor.scratchSize | default "4Gi" }}
{{- else if and (eq .role "gateway") (ne .component "gateway") }}{{ $values.gateway.cacheSize }}
{{- end -}}
{{- end }}

{{/* All mounts of a role. Takes root, component and role. */}}
{{- define "norn.roleMounts" }}
{{- $name := include "norn.fullname" .root }}
{{- include "norn.configMounts" (dict "root" .root "name" $name) }}
{{- include "norn.credentialMounts" . }}
{{- if and (eq .role "ingester") (not .root.Values.separateRoles) }}
{{- /* Since the item is named, the pod waits until Kubernetes has written the token. */}}
- {name: pods-token, path: /etc/norn/pods-token, source: {secret: {secretName: {{ $name }}-pods, items: [{key: token, path: token}]}}}
{{- end }}
{{- with include "norn.ownWebSecret" . }}
- {name: web-{{ $.role }}, path: /etc/norn/own-web, source: {secret: {secretName: {{ . }}}}}
{{- end }}
{{- if has .role (list "ingester" "gateway" "compactor" "standalone") }}
{{- include "norn.bucketMounts" .root }}
- name: {{ .role }}
  path: /data
  {{- if include "norn.hasSpokeClaim" .root }}
  source: {persistentVolumeClaim: {claimName: {{ $name }}-backlog}}
  {{- else if include "norn.nodeDisk" . }}
  {{- /* No sizeLimit: the kubelet enforces it by evicting the pod, whatever the budget says. */}}
  source: {emptyDir: {}}
  {{- else if not (has .role (include "norn.sets" .root | fromJsonArray)) }}
  source:
    ephemeral:
      volumeClaimTemplate:
        spec:
          {{- include "norn.claimSpec" (include "norn.wantedClaim" (dict "root" .root "component" .role) | fromJson) | nindent 10 }}
  {{- end }}
{{- end }}
{{- with and (has .role (list "alertmanager" "standalone")) (include "norn.alertmanagerSecret" .root) }}
- {name: alertmanager, path: /etc/norn/alertmanager, source: {secret: {secretName: {{ . }}}}}
{{- end }}
{{- if and .root.Values.ruleFiles (has .role (list "scraper" "ruler" "querier" "standalone")) }}
- {name: rules, path: /etc/norn/rules, source: {configMap: {name: {{ $name }}-rules}}}
{{- end }}
{{- if has .role (list "scraper" "ruler" "querier" "alertmanager" "standalone") }}
{{- include "norn.secretMounts" (dict "root" .root) }}
{{- else }}
{{- /* Every role reads the access file, and with it the files of its issuers. Ingesters also send to the receivers of remote write. */}}
{{- $used := toJson (.root.Values.access).issuers }}
{{- if eq .role "ingester" }}
{{- $used = print $used (include "norn.receivers" .root) }}
{{- end }}
{{- $names := list }}
{{- range .root.Values.secrets }}{{ if contains (printf "secrets/%s/" .) $used }}{{ $names = append $names . }}{{ end }}{{ end }}
{{- include "norn.secretMounts" (dict "root" .root "names" $names) }}
{{- end }}
{{- end }}

{{/* Takes mounts, and owners: the values whose extraVolumeMounts are added. */}}
{{- define "norn.volumeMounts" -}}
{{- $all := list -}}
{{- range fromYamlArray (.mounts | default "[]") }}{{ $all = append $all (dict "name" .name "mountPath" .path "readOnly" (ne .path "/data")) }}{{ end -}}
{{- range .owners }}{{ range .extraVolumeMounts }}{{ $all = append $all . }}{{ end }}{{ end -}}
{{ dict "volumeMounts" $all | toYaml }}
{{- end }}

{{/* Takes mounts, and owners: the values whose extraVolumes are added. A mount without a source is of a claim template. */}}
{{- define "norn.volumes" -}}
{{- $all := list -}}
{{- range fromYamlArray (.mounts | default "[]") }}{{ if .source }}{{ $all = append $all (set .source "name" .name) }}{{ end }}{{ end -}}
{{- range .owners }}{{ range .extraVolumes }}{{ $all = append $all . }}{{ end }}{{ end -}}
{{ dict "volumes" (uniq $all) | toYaml }}
{{- end }}
