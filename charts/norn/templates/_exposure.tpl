{{/* Who can reach Norn from outside. Those for load balancers take root and key, which is "service" or "otherClusters.service". */}}

{{/* Not empty if HTTP is known to refuse strangers. The chart cannot read web.yml, but Norn's own pods must present whatever it asks for. */}}
{{- define "norn.asksForCredentials" -}}
{{- $client := .Values.web.configSecret | empty | ternary dict .Values.web.client -}}
{{- $asks := or $client.basic_auth .Values.access -}}
{{- range (.Values.access).grants }}{{ if .anonymous }}{{ $asks = false }}{{ end }}{{ end -}}
{{ if or $asks ($client.tls_config).cert_file }}true{{ end }}
{{- end }}

{{/* The values of that Service as JSON, with isOpen if it asks callers for no credentials and isInternal. */}}
{{- define "norn.exposure" -}}
{{- $values := .root.Values -}}
{{- $service := deepCopy $values.otherClusters.service -}}
{{- $credentials := ($values.otherClusters.tls).client_ca_file -}}
{{- if eq .key "service" -}}
{{- $service = deepCopy $values.service -}}
{{- /* With tokens alone a load balancer stays internal, so that no upgrade makes one public. */ -}}
{{- $credentials = and (include "norn.asksForCredentials" .root) $values.web.configSecret (or $values.web.client.basic_auth ($values.web.client.tls_config).cert_file) -}}
{{- end -}}
{{- $_ := set $service "isOpen" (empty $credentials) -}}
{{- $isPublic := regexMatch `internet-facing|load-balancer-internal":"false"|load-balancer-type":"External"` (toJson $service.annotations) -}}
{{- $_ := set $service "isInternal" (kindIs "bool" $service.internal | ternary $service.internal (and $service.isOpen (not $isPublic))) -}}
{{ toJson $service }}
{{- end }}

{{/* For EKS without and with the AWS Load Balancer Controller, AKS and GKE. */}}
{{- define "norn.internalAnnotations" -}}
service.beta.kubernetes.io/aws-load-balancer-internal: "true"
service.beta.kubernetes.io/aws-load-balancer-scheme: internal
service.beta.kubernetes.io/azure-load-balancer-internal: "true"
networking.gke.io/load-balancer-type: Internal
{{- end }}

{{/* The Service's annotations, and the start of its spec. */}}
{{- define "norn.exposed" }}
{{- $service := include "norn.exposure" . | fromJson }}
{{- $annotations := $service.annotations | default dict }}
{{- $isBalanced := eq $service.type "LoadBalancer" }}
{{- if and $isBalanced $service.isInternal }}
{{- $annotations = merge (include "norn.internalAnnotations" . | fromYaml) $annotations }}
{{- end }}
  {{- with $annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $service.type }}
  {{- range $key := list "loadBalancerSourceRanges" "loadBalancerClass" }}
  {{- with and $isBalanced (get $service $key) }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
{{- end }}
