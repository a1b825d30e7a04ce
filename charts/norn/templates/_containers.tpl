{{/* The container of a role. */}}

{{/* The port of a role's HTTP server; gRPC is five higher. They differ, so that roles fit into one pod. */}}
{{- define "norn.port" -}}
{{ get (dict "standalone" 9090 "ingester" 9090 "querier" 9100 "gateway" 9110 "scraper" 9120 "compactor" 9130 "ruler" 9140 "alertmanager" 9150 "admin" 9160) . }}
{{- end }}

{{/* The name of that port, of at most 15 characters. */}}
{{- define "norn.portName" -}}
http-{{ eq . "alertmanager" | ternary "alerts" . }}
{{- end }}

{{/* What every container of Norn's image has. */}}
{{- define "norn.containerBasics" -}}
image: "{{ .Values.image.repository }}:{{ default .Chart.AppVersion .Values.image.tag }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
# The reason why a process ended shows in kubectl describe.
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The chart's flags, in the form of extraArgs. Takes root, component, role, port and isCalled. */}}
{{- define "norn.flags" -}}
{{- $values := .root.Values -}}
{{- $mode := include "norn.mode" .root -}}
{{- $ownWeb := include "norn.ownWebSecret" . -}}
config.file: /etc/norn/config/norn{{ if eq .component "admin" }}-admin{{ end }}.yml
config.auto-reload-interval: 30s
web.listen-address: ":{{ .port }}"
{{- if eq .role "standalone" }}
data.dir: /data
{{- else }}
config.prometheus-file: /etc/norn/prometheus/prometheus.yml
node.name: $(POD_NAME)
node.zone: $(ZONE)
{{- end }}
{{- if eq $mode "spoke" }}
agent: null
{{- else if eq .role "standalone" }}
{{- if eq $mode "single" }}
otlp.listen-address: ":4317"
{{- end }}
# For commands that run in the pod.
grpc.listen-address: 127.0.0.1:9095
{{- else if eq .role "ingester" }}
node.advertise-address: $(POD_NAME).{{ include "norn.fullname" .root }}-ingester
kubernetes.stateful-set: {{ include "norn.setName" . }}
{{- else }}
node.advertise-address: $(POD_IP)
{{- end }}
{{- if .isCalled }}
grpc.listen-address: ":{{ add .port 5 }}"
{{- end }}
{{- if and (has .role (list "alertmanager" "standalone")) (include "norn.alertmanagerSecret" .root) }}
alertmanager.config-file: {{ include "norn.alertmanagerFile" .root }}
{{- end }}
{{- $hasExternalUrl := hasKey (default dict (index $values .role).extraArgs) "web.external-url" }}
{{- $isAlertingHub := and (eq (include "norn.mode" .root) "hub") (($values.prometheusConfig).alerting).alertmanagers }}
{{- if and (or $isAlertingHub (has .role (list "ruler" "alertmanager" "standalone"))) (not $hasExternalUrl) }}
# Links in alerts lead to the page.
web.external-url: {{ include "norn.url" .root }}
web.route-prefix: /
{{- else if and $hasExternalUrl (ne .role (include "norn.frontRole" .root)) }}
# Queriers call this role without a path.
web.route-prefix: /
{{- end }}
{{- if or $ownWeb $values.web.configSecret }}
web.config.file: /etc/norn/{{ if $ownWeb }}own-{{ end }}web/web.yml
{{- end }}
{{- if and $values.web.configSecret (eq .role "querier") }}
http.config.file: /etc/norn/config/http-client.yml
{{- end }}
{{- if eq .component "admin" }}
web.enable-admin-api: null
{{- end }}
{{- if and ($values.rulerApi).enabled (has .role (list "querier" "standalone")) }}
web.enable-ruler-api: null
{{- end }}
{{- end }}

{{/* A quantity of Kubernetes as a plain number. */}}
{{- define "norn.quantity" -}}
{{- $units := dict "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 -}}
{{- $unit := regexFind "[a-zA-Z]+$" (toString .) -}}
{{ mulf (toString . | trimSuffix $unit | float64) (get $units $unit | default 1) }}
{{- end }}

{{/* The resources of a container. Kubernetes refuses a request above its limit, as a default request may be above a limit from the values. */}}
{{- define "norn.resources" -}}
{{- $resources := deepCopy . -}}
{{- range $name, $request := $resources.requests }}
{{- $limit := get ($resources.limits | default dict) $name }}
{{- if and $request $limit (gt (include "norn.quantity" $request | float64) (include "norn.quantity" $limit | float64)) }}
{{- $_ := set $resources.requests $name $limit }}
{{- end }}
{{- end -}}
resources:
  {{- toYaml $resources | nindent 2 }}
{{- end }}

{{/* The command that says what a container waits for, as a YAML list. Takes root, port and prefix. */}}
{{- define "norn.readyCommand" -}}
- /norn
- check
- ready
- --url={{ include "norn.scheme" .root }}://127.0.0.1:{{ .port }}{{ .prefix }}
{{- if .root.Values.web.configSecret }}
- --http.config.file=/etc/norn/config/http-client.yml
{{- end }}
{{- end }}

{{/* A container. Takes root, component, role and preStopSeconds. */}}
{{- define "norn.container" -}}
{{- $values := .root.Values -}}
{{- $role := index $values .role -}}
{{- $isAdmin := eq .component "admin" -}}
{{- /* The NetworkPolicy does not open the admin querier's port, and by its name no Service or scrape job finds it. */ -}}
{{- $port := include "norn.port" ($isAdmin | ternary "admin" .role) | int -}}
{{- $portName := $isAdmin | ternary "admin" (include "norn.portName" .role) -}}
{{- $isCalled := and (include "norn.isCluster" .root) (not (has .role (list "compactor" "alertmanager"))) -}}
{{- $flags := include "norn.flags" (dict "root" .root "component" .component "role" .role "port" $port "isCalled" $isCalled) | fromYaml -}}
{{- $prefix := eq .role (include "norn.frontRole" .root) | ternary (include "norn.routePrefix" .root) "" -}}
{{- range $flag, $value := $role.extraArgs }}{{ $_ := set $flags $flag $value }}{{ end -}}
name: {{ .role }}
{{ include "norn.containerBasics" .root }}
args:
  - {{ .role }}
  {{- range $flag, $value := $flags }}
  {{- if kindIs "invalid" $value }}
  - --{{ $flag }}
  {{- else }}
  {{- /* Helm prints large numbers with an exponent; JSON does not. */}}
  - {{ printf "--%s=%s" $flag (kindIs "string" $value | ternary $value (toJson $value)) | quote }}
  {{- end }}
  {{- end }}
  {{- if $role.joinPushes }}
  - --enable-feature=join-pushes
  {{- end }}
env:
  - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
  # Kubernetes copies it from the node since 1.35; before, ingesters ask for it.
  - {name: ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
  {{- if and (eq .role "ingester") (not $values.separateRoles) }}
  - {name: NORN_PODS_TOKEN_FILE, value: /etc/norn/pods-token/token}
  {{- end }}
  {{- if and $values.minio.enabled (has .role (list "compactor" "standalone")) }}
  # Merges and shipped logs need the other half. Only Norn knows whether a limit would delete the blocks of an older store.
  - {name: NORN_INITIAL_RETENTION_SIZE, value: {{ divf (include "norn.quantity" $values.minio.size) 2 | int64 }}B}
  {{- end }}
  {{- if include "norn.hasKey" .root }}
  # Commands that run in the pod find the cluster and its key by it.
  - {name: NORN_CONFIG_FILE, value: /etc/norn/config/norn.yml}
  {{- end }}
  {{- $hasOwnKeys := false }}
  {{- range $role.extraEnv }}{{ $hasOwnKeys = or $hasOwnKeys (has .name (list "AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY" "AWS_SESSION_TOKEN" "NORN_AWS_KEYS_DIR")) }}{{ end }}
  {{- if and (has .role (list "ingester" "gateway" "compactor" "standalone")) (include "norn.bucketSecret" .root) (not $hasOwnKeys) }}
  # These files follow the Secret, and win over its variables.
  - {name: NORN_AWS_KEYS_DIR, value: /etc/norn/bucket-keys}
  {{- end }}
  {{- with $role.extraEnv }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- if has .role (list "ingester" "gateway" "compactor" "standalone") }}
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
  {{- if or (eq .role "ingester") (eq (include "norn.mode" .root) "single") }}
  - {name: grpc-otlp, containerPort: 4317}
  {{- end }}
  {{- if and (has .role (list "querier" "standalone")) (not $isAdmin) $values.otherClusters.served }}
  - {name: grpc-clusters, containerPort: 9096}
  {{- end }}
# A rollout stops here until the container has been ready once. It may wait for as long as it takes.
startupProbe:
  exec:
    command:
      {{- include "norn.readyCommand" (dict "root" .root "port" $port "prefix" $prefix) | nindent 6 }}
  periodSeconds: 3
  timeoutSeconds: 5
  failureThreshold: 1000000
livenessProbe:
  httpGet: {path: {{ print $prefix "/-/healthy" | quote }}, port: {{ $portName }}, scheme: {{ include "norn.scheme" .root | upper }}}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
  {{- if eq .component "ingester" }}
  # A process that hangs must not get the pod's hour before it is killed.
  terminationGracePeriodSeconds: {{ add .preStopSeconds 55 }}
  {{- end }}
{{- /* A scraper is not ready without a majority. In a shared pod, that would take the last querier out of its Service. */}}
{{- if not (and (eq .role "scraper") (ne .component "scraper")) }}
readinessProbe:
  httpGet: {path: {{ print $prefix "/-/ready" | quote }}, port: {{ $portName }}, scheme: {{ include "norn.scheme" .root | upper }}}
  periodSeconds: 5
  timeoutSeconds: 3
  failureThreshold: 3
{{- end }}
# Services need a moment to forget a pod that stops.
lifecycle: {preStop: {sleep: {seconds: {{ .preStopSeconds }}}}}
{{- $resources := deepCopy ($role.resources | default dict) }}
{{- /* A node that is short of disk first evicts the pods that use more than they requested. */}}
{{- with and (not (contains "ephemeral-storage" (toJson $resources))) (include "norn.nodeDisk" .) }}
{{- $_ := merge $resources (dict "requests" (dict "ephemeral-storage" .)) }}
{{- end }}
{{- with include "norn.memoryRequest" . }}{{ $_ := merge $resources (dict "requests" (fromJson .)) }}{{ end }}
{{ include "norn.resources" $resources }}
# A process reads its memory limit once.
resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]
{{ include "norn.volumeMounts" (dict "mounts" (include "norn.roleMounts" .) "owners" (list $values $role (include "norn.receiverVolumes" . | fromJson))) }}
{{- end }}
