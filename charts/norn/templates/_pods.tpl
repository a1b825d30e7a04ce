{{/* Pods: one container for each role that runs in them. */}}

{{/* The port of a role's HTTP server; gRPC is five higher. They differ, so that roles fit into one pod. */}}
{{- define "norn.port" -}}
{{ get (dict "ingester" 9090 "querier" 9100 "gateway" 9110 "scraper" 9120 "compactor" 9130 "ruler" 9140 "alertmanager" 9150 "admin" 9160) . }}
{{- end }}

{{/* The name of that port, of at most 15 characters. */}}
{{- define "norn.portName" -}}
http-{{ eq . "alertmanager" | ternary "alerts" . }}
{{- end }}

{{/* A container. Takes root, component and role. */}}
{{- define "norn.container" -}}
{{- $values := .root.Values -}}
{{- $role := index $values .role -}}
{{- $isAdmin := eq .component "admin" -}}
{{- /* The NetworkPolicy does not open the admin querier's port, and by its name no Service or scrape job finds it. */ -}}
{{- $port := include "norn.port" ($isAdmin | ternary "admin" .role) | int -}}
{{- $portName := $isAdmin | ternary "admin" (include "norn.portName" .role) -}}
{{- $ownWeb := include "norn.ownWebSecret" . -}}
{{- $isCalled := not (has .role (list "compactor" "alertmanager")) -}}
{{- $name := include "norn.fullname" .root -}}
name: {{ .role }}
image: "{{ $values.image.repository }}:{{ default .root.Chart.AppVersion $values.image.tag }}"
imagePullPolicy: {{ $values.image.pullPolicy }}
args:
  - {{ .role }}
  - --config.file=/etc/norn/config/norn{{ if $isAdmin }}-admin{{ end }}.yml
  - --config.prometheus-file=/etc/norn/prometheus/prometheus.yml
  - --node.name=$(POD_NAME)
  - --node.zone=$(ZONE)
  - --web.listen-address=:{{ $port }}
  {{- if eq .role "ingester" }}
  - --node.advertise-address=$(POD_NAME).{{ $name }}-ingester
  - --kubernetes.stateful-set={{ $name }}-ingester
  {{- else }}
  - --node.advertise-address=$(POD_IP)
  {{- end }}
  {{- if $isCalled }}
  - --grpc.listen-address=:{{ add $port 5 }}
  {{- end }}
  {{- if has .role (list "ingester" "scraper" "ruler" "querier" "alertmanager") }}
  - --config.auto-reload-interval=30s
  {{- end }}
  {{- if eq .role "alertmanager" }}
  - --alertmanager.config-file=/etc/norn/alertmanager/{{ and $role.existingSecret $role.existingSecretKey | default "alertmanager.yml" }}
  {{- end }}
  {{- if and (has .role (list "ruler" "alertmanager")) (not (hasKey (default dict $role.extraArgs) "web.external-url")) }}
  # Links in alerts lead to the page.
  - --web.external-url={{ include "norn.scheme" .root }}://{{ default $name $values.service.name }}.{{ .root.Release.Namespace }}:{{ $values.service.port }}
  - --web.route-prefix=/
  {{- end }}
  {{- if or $ownWeb $values.web.configSecret }}
  - --web.config.file=/etc/norn/{{ if $ownWeb }}own-{{ end }}web/web.yml
  {{- end }}
  {{- if and $values.web.configSecret (eq .role "querier") }}
  - --http.config.file=/etc/norn/config/http-client.yml
  {{- end }}
  {{- if $isAdmin }}
  - --web.enable-admin-api
  {{- end }}
  {{- range $flag, $value := $role.extraArgs }}
  - --{{ $flag }}{{ if not (kindIs "invalid" $value) }}={{ $value }}{{ end }}
  {{- end }}
env:
  - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
  # Kubernetes copies it from the node since 1.35; before, ingesters ask for it.
  - {name: ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
  # Commands that run in the pod find the cluster and its key by it.
  - {name: NORN_CONFIG_FILE, value: /etc/norn/config/norn.yml}
  {{- with $role.extraEnv }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- if has .role (list "ingester" "gateway" "compactor") }}
{{- with include "norn.bucketSecret" .root }}
envFrom:
  - secretRef: {name: {{ . }}}
{{- end }}
{{- end }}
ports:
  - {name: {{ $portName }}, containerPort: {{ $port }}}
  {{- if $isCalled }}
  - {name: grpc-{{ .role }}, containerPort: {{ add $port 5 }}}
  {{- end }}
  {{- if eq .role "ingester" }}
  - {name: grpc-otlp, containerPort: 4317}
  {{- end }}
  {{- if and (eq .role "querier") (not $isAdmin) $values.otherClusters.served }}
  - {name: grpc-clusters, containerPort: 9096}
  {{- end }}
# Until it is ready once, the pod's events say what it waits for. It may wait for as long as it takes.
startupProbe:
  exec:
    command:
      - /norn
      - check
      - ready
      - --url={{ include "norn.scheme" .root }}://127.0.0.1:{{ $port }}
      {{- if $values.web.configSecret }}
      - --http.config.file=/etc/norn/config/http-client.yml
      {{- end }}
  periodSeconds: 3
  timeoutSeconds: 5
  failureThreshold: 1000000
livenessProbe:
  httpGet: {path: /-/healthy, port: {{ $portName }}, scheme: {{ include "norn.scheme" .root | upper }}}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet: {path: /-/ready, port: {{ $portName }}, scheme: {{ include "norn.scheme" .root | upper }}}
  periodSeconds: 5
  timeoutSeconds: 3
  failureThreshold: 3
# Services need a moment to forget a pod that stops.
lifecycle: {preStop: {sleep: {seconds: 5}}}
# The reason why a process ended shows in kubectl describe.
terminationMessagePolicy: FallbackToLogsOnError
resources:
  {{- toYaml $role.resources | nindent 2 }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
volumeMounts:
  - {name: config, mountPath: /etc/norn/config}
  - {name: prometheus, mountPath: /etc/norn/prometheus}
  - {name: cluster-key, mountPath: /etc/norn/cluster-key, readOnly: true}
  {{- if $values.clusterTls.enabled }}
  - {name: tls-{{ .role }}, mountPath: /etc/norn/cluster-tls, readOnly: true}
  {{- end }}
  {{- if $values.web.configSecret }}
  - {name: web, mountPath: /etc/norn/web, readOnly: true}
  {{- end }}
  {{- if $ownWeb }}
  - {name: web-{{ .role }}, mountPath: /etc/norn/own-web, readOnly: true}
  {{- end }}
  {{- if has .role (list "ingester" "gateway" "compactor") }}
  - {name: {{ .role }}, mountPath: /data}
  {{- end }}
  {{- if eq .role "alertmanager" }}
  - {name: alertmanager, mountPath: /etc/norn/alertmanager, readOnly: true}
  {{- end }}
  {{- if has .role (list "scraper" "ruler" "querier" "alertmanager") }}
  {{- if and $values.ruleFiles (ne .role "alertmanager") }}
  - {name: rules, mountPath: /etc/norn/rules}
  {{- end }}
  {{- range $values.secrets }}
  - {name: secret-{{ . }}, mountPath: /etc/norn/secrets/{{ . }}, readOnly: true}
  {{- end }}
  {{- end }}
{{- end }}

{{/* A pod template. Takes root, component (the role whose values hold for the pod, or admin: a querier) and roles. */}}
{{- define "norn.pod" -}}
{{- $root := .root -}}
{{- $values := .root.Values -}}
{{- $role := index $values (eq .component "admin" | ternary "querier" .component) -}}
{{- $name := include "norn.fullname" .root -}}
metadata:
  labels:
    {{- include "norn.selector" .root | nindent 4 }}
    app.kubernetes.io/component: {{ .component }}
    {{- with $role.podLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  annotations:
    # Everything but prometheus.yml takes a new process.
    checksum/config: {{ printf "%s\n%s" (include "norn.config" .root) (include "norn.objstore" .root) | sha256sum }}
    kubectl.kubernetes.io/default-container: {{ first .roles }}
    {{- with $role.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  serviceAccountName: {{ include "norn.account" (dict "root" .root "role" .component) }}
  # Whoever looks for targets or resources, and an ingester about its StatefulSet, asks the API server.
  automountServiceAccountToken: {{ or (has .component (list "ingester" "scraper" "ruler")) (and (eq .component "alertmanager") (kindIs "map" $values.alertmanagerConfigSelector)) }}
  enableServiceLinks: false
  # More than Karpenter's limit for a node would have pods deleted past their budget.
  terminationGracePeriodSeconds: {{ eq .component "ingester" | ternary 300 60 }}
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  {{- with $values.imagePullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- range $key := list "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
  {{- with index $role $key }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  topologySpreadConstraints:
    {{- range $key, $policy := dict "topology.kubernetes.io/zone" (default "ScheduleAnyway" $role.zoneSpread) "kubernetes.io/hostname" "ScheduleAnyway" }}
    - topologyKey: {{ $key }}
      maxSkew: 1
      whenUnsatisfiable: {{ $policy }}
      labelSelector:
        matchLabels:
          {{- include "norn.selector" $root | nindent 10 }}
          app.kubernetes.io/component: {{ $.component }}
    {{- end }}
  containers:
    {{- range .roles }}
    - {{- include "norn.container" (dict "root" $root "component" $.component "role" .) | nindent 6 }}
    {{- end }}
  volumes:
    - {name: config, configMap: {name: {{ $name }}}}
    - {name: prometheus, configMap: {name: {{ $name }}-prometheus}}
    - {name: cluster-key, secret: {secretName: {{ include "norn.keySecret" .root }}}}
    {{- if $values.clusterTls.enabled }}
    {{- range .roles }}
    - {name: tls-{{ . }}, secret: {secretName: {{ $name }}-{{ . }}-tls}}
    {{- end }}
    {{- end }}
    {{- with $values.web.configSecret }}
    - {name: web, secret: {secretName: {{ . }}}}
    {{- end }}
    {{- range $one := .roles }}
    {{- with include "norn.ownWebSecret" (dict "root" $root "component" $.component "role" $one) }}
    - {name: web-{{ $one }}, secret: {secretName: {{ . }}}}
    {{- end }}
    {{- end }}
    {{- if and (has "gateway" .roles) (ne .component "gateway") }}
    - {name: gateway, emptyDir: {sizeLimit: {{ $values.gateway.cacheSize }}}}
    {{- end }}
    {{- if has "compactor" .roles }}
    - {name: compactor, emptyDir: {}}
    {{- end }}
    {{- if has "alertmanager" .roles }}
    - {name: alertmanager, secret: {secretName: {{ include "norn.alertmanagerSecret" $root }}}}
    {{- end }}
    {{- if or (has "scraper" .roles) (has "ruler" .roles) (has "querier" .roles) (has "alertmanager" .roles) }}
    {{- if and $values.ruleFiles (ne .component "alertmanager") }}
    - {name: rules, configMap: {name: {{ $name }}-rules}}
    {{- end }}
    {{- range $values.secrets }}
    - {name: secret-{{ . }}, secret: {secretName: {{ . }}}}
    {{- end }}
    {{- end }}
{{- end }}
