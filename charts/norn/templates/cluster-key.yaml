{{- if and (include "norn.hasKey" .) (not .Values.clusterKey.existingSecret) }}
{{- $name := include "norn.keySecret" . }}
{{- /* Jobs of both, and not a template: with Argo CD no template sees what is there, and would make another key each time. */}}
# Makes the Secret with the cluster key unless there is one. It stays when the release goes.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "norn.metadata" (dict "root" . "name" $name "component" "cluster-key" "isHook" true) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "norn.metadata" (dict "root" . "name" $name "component" "cluster-key" "isHook" true) | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "norn.metadata" (dict "root" . "name" $name "component" "cluster-key" "isHook" true) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
---
{{- $args := list "key" (printf "--kubernetes.secret=%s" $name) }}
{{ include "norn.hook" (dict "root" . "component" "cluster-key" "events" "pre-install,pre-upgrade" "retries" 3 "account" $name "args" $args) }}
{{- end }}
