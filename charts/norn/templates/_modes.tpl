{{/*
What runs in each mode. A role is a container, a component a workload.

`helm upgrade --reuse-values` gives templates the defaults of the installed chart, and passes them on from release to release.
So every value that charts/released/reused-defaults.yaml lacks may be absent.
*/}}

{{- define "norn.mode" -}}
{{ .Values.mode | default "cluster" }}
{{- end }}

{{/* Not empty if there are ingesters. */}}
{{- define "norn.isCluster" -}}
{{ if eq (include "norn.mode" .) "cluster" }}true{{ end }}
{{- end }}

{{/* Not empty if there is a cluster key. One pod has it only if its gRPC port would be a way around the credentials of HTTP. */}}
{{- define "norn.hasKey" -}}
{{- $flags := (.Values.standalone).extraArgs | default dict -}}
{{- $hasPort := or (has (include "norn.mode" .) (list "single" "readonly")) (and (eq (include "norn.mode" .) "spoke") (hasKey $flags "grpc.listen-address")) -}}
{{ if or (include "norn.isCluster" .) (and $hasPort (or .Values.web.configSecret .Values.access (hasKey $flags "web.config.file"))) }}true{{ end }}
{{- end }}

{{/* Not empty if it starts from the bucket of another cluster, and writes nothing to it. */}}
{{- define "norn.isReadOnly" -}}
{{ if or (eq (include "norn.mode" .) "readonly") .Values.recovery.readOnlyBucket }}true{{ end }}
{{- end }}

{{/* Not empty if spokes can send to it. */}}
{{- define "norn.receives" -}}
{{ if and (has (include "norn.mode" .) (list "cluster" "single")) (not (include "norn.isReadOnly" .)) }}true{{ end }}
{{- end }}

{{/* Not empty if it looks for targets and for resources of prometheus-operator. */}}
{{- define "norn.discovers" -}}
{{ if not (has (include "norn.mode" .) (list "hub" "readonly")) }}true{{ end }}
{{- end }}

{{/* Not empty if it is a hub that asks the API server for its Alertmanagers. */}}
{{- define "norn.discoversAlertmanagers" -}}
{{- if eq (include "norn.mode" .) "hub" -}}
{{ range ((.Values.prometheusConfig).alerting).alertmanagers }}{{ if .kubernetes_sd_configs }}true{{ end }}{{ end }}
{{- end -}}
{{- end }}

{{/* Not empty if it is a spoke whose backlog outlasts its pod. */}}
{{- define "norn.hasSpokeClaim" -}}
{{ if and (eq (include "norn.mode" .) "spoke") (dig "enabled" true .Values.standalone.persistentVolume) }}true{{ end }}
{{- end }}

{{- define "norn.hasBucket" -}}
{{ if or .Values.objectStore.bucket .Values.objectStore.configSecret }}true{{ end }}
{{- end }}

{{/* An upgrade with --reuse-values may have no type. */}}
{{- define "norn.storeType" -}}
{{ .Values.objectStore.type | default "S3" }}
{{- end }}

{{/* The labels that a pod needs to use the bucket, as JSON. AKS gives a workload identity only to pods that ask for it. */}}
{{- define "norn.bucketLabels" -}}
{{ eq (include "norn.storeType" .) "AZURE" | ternary (dict "azure.workload.identity/use" "true") dict | toJson }}
{{- end }}

{{/* The component whose placement and identity the Jobs share. */}}
{{- define "norn.mainComponent" -}}
{{ get (dict "cluster" "ingester" "hub" "querier" "single" "standalone" "spoke" "standalone" "readonly" "standalone") (include "norn.mode" .) }}
{{- end }}

{{/* Which roles run, as JSON; an Alertmanager only with a configuration. */}}
{{- define "norn.roles" -}}
{{- $roles := list (include "norn.mainComponent" .) -}}
{{- if include "norn.isCluster" . -}}
{{- $roles = list "ingester" "querier" "gateway" "scraper" "compactor" "ruler" -}}
{{- if include "norn.alertmanagerSecret" . }}{{ $roles = append $roles "alertmanager" }}{{ end -}}
{{- end -}}
{{ toJson $roles }}
{{- end }}

{{/* The roles that have workloads of their own, as JSON. */}}
{{- define "norn.components" -}}
{{ .Values.separateRoles | ternary (include "norn.roles" .) (list (include "norn.mainComponent" .) | toJson) }}
{{- end }}

{{/* The pods of each role, as YAML. A template cannot read values.yaml, so these defaults are here, where a number that is set can be told from them. */}}
{{- define "norn.defaultReplicas" -}}
{ingester: 3, querier: 2, gateway: 2, scraper: 2, compactor: 1, ruler: 2, alertmanager: 2, standalone: 1}
{{- end }}

{{/* The number of pods of a role with pods of its own. Takes root and component. */}}
{{- define "norn.replicas" -}}
{{- $given := (index .root.Values .component).replicas -}}
{{ kindIs "invalid" $given | ternary (get (include "norn.defaultReplicas" .root | fromYaml) .component) $given | int }}
{{- end }}

{{/* The components that are StatefulSets, as JSON. */}}
{{- define "norn.sets" -}}
{{- $ofCluster := .Values.separateRoles | ternary (list "ingester" "gateway") (list "ingester") -}}
{{ get (dict "cluster" $ofCluster "single" (list "standalone")) (include "norn.mode" .) | default list | toJson }}
{{- end }}

{{/* The container that does the work of a role. Takes root and role. */}}
{{- define "norn.containerOf" -}}
{{ eq (include "norn.mainComponent" .root) "standalone" | ternary "standalone" .role }}
{{- end }}

{{/* What selects the pods in which a role runs. Takes root and role. */}}
{{- define "norn.selectorOf" -}}
{{ include "norn.selector" .root }}
app.kubernetes.io/component: {{ .root.Values.separateRoles | ternary .role (include "norn.mainComponent" .root) }}
{{- end }}

{{/* Fails for values that cannot work, or that the mode would ignore. */}}
{{- define "norn.validate" -}}
{{- $values := .Values -}}
{{- $store := $values.objectStore -}}
{{- $mode := include "norn.mode" . -}}
{{- if eq $mode "cluster" -}}
  {{- if not (include "norn.hasBucket" .) }}{{ fail "objectStore.bucket is missing: name the bucket for the blocks, or try values-single.yaml or values-minio.yaml" }}{{ end -}}
  {{- $ingesters := include "norn.replicas" (dict "root" . "component" "ingester") -}}
  {{- if lt (int $ingesters) 3 }}{{ fail (printf "ingester.replicas is %s: a cluster needs 3, so that it survives the loss of one; values-single.yaml has one pod" $ingesters) }}{{ end -}}
{{- end -}}
{{- if and (eq $mode "readonly") (not (include "norn.hasBucket" .)) }}{{ fail "objectStore.bucket is missing: name the bucket, and the prefix, of the cluster whose history is read" }}{{ end -}}
{{- if and (eq $mode "spoke") (not $values.prometheusConfig.remote_write) }}{{ fail "prometheusConfig.remote_write is missing: a spoke keeps no history, so give it the url of the central Norn" }}{{ end -}}
{{- range $key, $reason := include "norn.unusedValues" (dict "root" . "severity" "error") | fromJson }}{{ fail (printf "%s has no effect %s: remove it" $key $reason) }}{{ end -}}
{{- if and (ne $mode "spoke") (not (dig "persistentVolume" "enabled" true ($values.standalone | default dict))) }}{{ fail "standalone.persistentVolume.enabled can be false only in mode spoke: remove it" }}{{ end -}}
{{- include "norn.checkReceiverEnv" . -}}
{{- $others := $values.otherClusters -}}
{{- if and $others.served (include "norn.asksForCredentials" .) (not (or ($others.tls).client_ca_file $others.allowUnauthenticated ($values.web.roleSecrets).querier (($values.prometheusConfig.norn).global))) -}}
  {{- fail "otherClusters.served would be a way around the credentials, so the querier would not start: set otherClusters.tls.client_ca_file, or otherClusters.allowUnauthenticated with networkPolicy.clustersFrom" -}}
{{- end -}}
{{- range $key, $entrance := dict "ingress" $values.ingress "route.main" $values.route.main -}}
  {{- if and $entrance.enabled (not (or $entrance.proxyAuthenticates (include "norn.asksForCredentials" $))) -}}
    {{- fail (printf "%s needs a Norn that is known to ask everybody for credentials: set web.configSecret and web.client, and give access no anonymous grant. If something in front of Norn authenticates every request, set %s.proxyAuthenticates=true" $key $key) -}}
  {{- end -}}
{{- end -}}
{{- $type := include "norn.storeType" . -}}
{{- range $key, $value := dict "objectStore.region" $store.region "objectStore.insecure" $store.insecure "objectStore.existingSecret" (and $store.bucket $store.existingSecret) "minio.enabled" $values.minio.enabled -}}
  {{- if and $value (ne $type "S3") }}{{ fail (printf "%s is only for objectStore.type S3, not %s: remove it" $key $type) }}{{ end -}}
{{- end -}}
{{- if and $store.storageAccount (ne $type "AZURE") }}{{ fail "objectStore.storageAccount needs objectStore.type AZURE" }}{{ end -}}
{{- range $key := list "bucket" "storageAccount" "endpoint" "region" "prefix" "insecure" "extraConfig" -}}
  {{- if and $store.configSecret (get $store $key) }}{{ fail (printf "objectStore.%s and objectStore.configSecret exclude one another" $key) }}{{ end -}}
{{- end -}}
{{- range $role := include "norn.roles" . | fromJsonArray -}}
  {{- $prefix := get ((index $values $role).extraArgs | default dict) "web.route-prefix" | toString | trimAll "/" -}}
  {{- if and $prefix (ne $role (include "norn.frontRole" $)) }}{{ fail (printf "%s.extraArgs has a web.route-prefix, but queriers call this role without one: give it only to the querier" $role) }}{{ end -}}
{{- end -}}
{{- if and $values.minio.enabled $store.endpoint }}{{ fail "objectStore.endpoint and minio.enabled exclude one another" }}{{ end -}}
{{- if and $values.minio.enabled (not $store.bucket) }}{{ fail "minio.enabled needs objectStore.bucket" }}{{ end -}}
{{- if and $values.recovery.takeOverBucket (not (include "norn.hasBucket" .)) }}{{ fail "recovery.takeOverBucket needs objectStore.bucket" }}{{ end -}}
{{- if and $values.web.roleSecrets (not $values.web.configSecret) }}{{ fail "web.roleSecrets needs web.configSecret, which holds what web.client reads: without it Norn cannot scrape those roles" }}{{ end -}}
{{- /* Elsewhere, an image of that name may have been loaded into the nodes. */ -}}
{{- if and .Release.IsInstall (contains "-eks-" .Capabilities.KubeVersion.Version) (eq $values.image.repository "norn") (ne $values.image.pullPolicy "Never") -}}
  {{- fail "image.repository is missing: push the image to a registry that the nodes can pull from, and name it" -}}
{{- end -}}
{{- end }}
