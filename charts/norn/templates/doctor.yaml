{{- if include "norn.hasDoctor" . }}
{{- $name := printf "%s-preflight" (include "norn.fullname" .) }}
{{- $rights := printf "%s-%s" .Release.Namespace $name }}
{{- /* All that the preflight needs has its label, so that kubectl can apply it as a step of its own: docs/gitops.md. */}}
{{- include "norn.files" (dict "root" . "name" $name "component" "preflight" "isHook" true) }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "norn.metadata" (dict "root" . "name" $name "component" "preflight" "isHook" true) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $rights }}
  labels:
    {{- include "norn.labels" . | nindent 4 }}
    app.kubernetes.io/component: preflight
  {{- include "norn.beforeHooks" . | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [nodes, pods], verbs: [list]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses, csidrivers], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $rights }}
  labels:
    {{- include "norn.labels" . | nindent 4 }}
    app.kubernetes.io/component: preflight
  {{- include "norn.beforeHooks" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $rights }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
{{- if include "norn.guardsRestart" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "norn.metadata" (dict "root" . "name" $name "component" "preflight" "isHook" true) | nindent 2 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ include "norn.setName" (dict "root" . "component" "ingester") }}], verbs: [get]}
  - {apiGroups: [apps], resources: [controllerrevisions], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "norn.metadata" (dict "root" . "name" $name "component" "preflight" "isHook" true) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
{{- end }}
---
{{- $env := include "norn.preflightEnv" . | fromYamlArray }}
{{- $args := include "norn.preflightArgs" . | fromYamlArray | uniq }}
{{ include "norn.hook" (dict "root" . "component" "preflight" "events" "pre-install,pre-upgrade" "retries" 0 "account" $name "args" $args "env" $env "mounts" (include "norn.preflightMounts" .)) }}
---
{{- $pod := dict "root" . "usesBucket" true "mounts" (include "norn.installedMounts" .) }}
{{- if (.Values.storageClass).create }}{{ $_ := set $pod "account" (include "norn.account" (dict "root" . "role" "ingester")) }}{{ end }}
{{- /* The release's own MinIO is still starting. */}}
{{- $args = include "norn.installedArgs" (dict "root" . "skip" (.Values.minio.enabled | ternary (list "bucket") list)) | fromYamlArray | uniq }}
{{- /* On GKE, a new pod gets its identity only after some seconds. */}}
{{ include "norn.hook" (merge (dict "component" "doctor" "events" "post-install,post-upgrade" "retries" 2 "args" $args) $pod) }}
---
{{- $args = include "norn.installedArgs" (dict "root" . "skip" list "isTest" true) | fromYamlArray | uniq }}
{{ include "norn.test" (merge (dict "component" "test-doctor" "args" $args) $pod) }}
{{- end }}
