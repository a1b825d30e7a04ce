{{/* What the notes and the ConfigMap of warnings.yaml say about values that are risky, or not in force. */}}
{{- define "norn.warnings" }}
{{- $values := .Values }}
{{- if eq $values.image.repository "norn" }}

WARNING: image.repository is not set: only nodes that already have the image "norn" can start the pods.
{{- end }}
{{- if and $values.minio.enabled (regexMatch "^((quay|docker)\\.io/)?minio/minio[:@]" $values.minio.image) }}

WARNING: MinIO has withdrawn {{ $values.minio.image }}: only nodes that already have it can start the store. Set minio.image to this chart's default, or to a copy of your own.
{{- end }}
{{- if and $values.minio.enabled (regexMatch "^(docker\\.io/)?pgsty/minio[:@]" $values.minio.image) }}

WARNING: {{ $values.minio.image }} is frozen, and gets no security fixes. Set minio.image to this chart's default.
{{- end }}
{{- if and (not $values.retention.raw) (include "norn.retentionFloor" .) }}

WARNING: samples are kept for 15d, although prometheusConfig has a shorter retention: set retention.raw to shorten it.
{{- end }}
{{- if and (eq (include "norn.mode" .) "hub") (not ($values.prometheusConfig.alerting).alertmanagers) }}

WARNING: this hub can tell nobody when a cluster is lost. Name an Alertmanager in prometheusConfig.alerting.alertmanagers.
{{- end }}
{{- if and $values.objectStore.bucket (eq (include "norn.storeType" .) "S3") (not (or $values.objectStore.region $values.objectStore.endpoint $values.minio.enabled)) }}

WARNING: objectStore.region is not set: S3's global endpoint fails for regions opened since 2019, and for bucket names with dots.
{{- end }}
{{- range $key := $values.otherClusters.served | ternary (list "service" "otherClusters.service") (list "service") }}
{{- $service := include "norn.exposure" (dict "root" $ "key" $key) | fromJson }}
{{- if and (eq $service.type "LoadBalancer") $service.isOpen }}

WARNING: {{ $key }} is a load balancer that asks for no credentials: whoever reaches it reads all data.
{{- if $service.isInternal }} It is marked internal for AWS,
Azure and Google Cloud. One that was created public may stay so: delete its Service and upgrade again. {{ $key }}.internal=false removes the mark.
{{- end }}
{{- end }}
{{- end }}
{{- if and $values.separateRoles $values.serviceAccount.scraperAnnotations (contains "\"sigv4\":" (include "norn.receivers" .)) }}

WARNING: the ingesters sign remote_write with the identity of serviceAccount.annotations, not of scraperAnnotations. Its samples wait until that role may write.
{{- end }}
{{- if ($values.doctor).allowDegraded }}

WARNING: doctor.allowDegraded lets upgrades restart an ingester while another is down, or remove ingesters whose replicas do not fit. Both are outages. Set it to false in the next upgrade.
{{- end }}
{{- range $key, $reason := include "norn.unusedValues" (dict "root" . "severity" "warning") | fromJson }}

WARNING: {{ $key }} has no effect {{ $reason }}.
{{- end }}
{{- include "norn.memoryWarnings" . }}
{{- range concat (include "norn.sets" . | fromJsonArray) ($values.minio.enabled | ternary (list "minio") list) }}
{{- $set := dict "root" $ "component" . }}
{{- $name := include "norn.setName" $set }}
{{- if gt (len $name) 52 }}

WARNING: StatefulSet {{ $name }} keeps a name that only Helm can see. Argo CD and helm template would create a new, empty set: keep using Helm.
{{- end }}
{{- if ne (include "norn.claim" $set) (include "norn.wantedClaim" $set) }}

WARNING: StatefulSet {{ $name }} keeps its volumes {{ include "norn.claim" $set }} instead of {{ include "norn.wantedClaim" $set }}.
To apply the values, read docs/kubernetes/operate.md, run this, and upgrade again. The pods keep running:

  kubectl -n {{ $.Release.Namespace }} delete statefulset {{ $name }} --cascade=orphan
{{- end }}
{{- end }}
{{- end }}
