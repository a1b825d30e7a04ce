{{- /* What `scrape` in the values turns on. Names of jobs and labels are those that dashboards and rules for Kubernetes expect. */ -}}
{{- define "norn.annotatedJob" }}
  honor_labels: true
  {{- if .isSlow }}
  scrape_interval: 5m
  scrape_timeout: 30s
  {{- end }}
  relabel_configs:
  {{- if not .isSlow }}
  - {source_labels: [__meta_kubernetes_{{ .kind }}_annotation_prometheus_io_scrape], regex: "true", action: keep}
  {{- end }}
  - {source_labels: [__meta_kubernetes_{{ .kind }}_annotation_prometheus_io_scrape_slow], regex: "true", action: {{ if .isSlow }}keep{{ else }}drop{{ end }}}
{{- end }}
{{- define "norn.relabelAnnotations" }}
  - {source_labels: [__meta_kubernetes_{{ . }}_annotation_prometheus_io_scheme], regex: "(https?)", target_label: __scheme__}
  - {source_labels: [__meta_kubernetes_{{ . }}_annotation_prometheus_io_path], regex: "(.+)", target_label: __metrics_path__}
  - source_labels: [__address__, __meta_kubernetes_{{ . }}_annotation_prometheus_io_port]
    regex: (\[.+\]|[^:]+)(?::\d+)?;(\d+)
    replacement: $1:$2
    target_label: __address__
  - {regex: __meta_kubernetes_{{ . }}_annotation_prometheus_io_param_(.+), replacement: __param_$1, action: labelmap}
  - {regex: __meta_kubernetes_{{ . }}_label_(.+), action: labelmap}
  - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}
{{- end }}
norn:
- job_name: norn
  {{- if .Values.web.configSecret }}
  scheme: {{ include "norn.scheme" . }}
  {{- with .Values.web.client }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- end }}
  kubernetes_sd_configs:
  - role: pod
    namespaces: {own_namespace: true}
    selectors:
    - {role: pod, label: "app.kubernetes.io/name={{ include "norn.name" . }},app.kubernetes.io/instance={{ .Release.Name }}"}
  relabel_configs:
  - {source_labels: [__meta_kubernetes_pod_container_port_name], regex: http-.+, action: keep}
  {{- with include "norn.routePrefix" . }}
  - source_labels: [__meta_kubernetes_pod_container_port_name]
    regex: {{ include "norn.portName" (include "norn.frontRole" $) }}
    target_label: __metrics_path__
    replacement: {{ print . "/metrics" | quote }}
  {{- end }}
  - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}
  - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
  - {source_labels: [__meta_kubernetes_pod_container_name], target_label: container}

apiserver:
- job_name: apiserver
  scheme: https
  tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
  authorization: {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
  kubernetes_sd_configs:
  - role: endpointslice
    namespaces: {names: [default]}
  relabel_configs:
  - {source_labels: [__meta_kubernetes_service_name, __meta_kubernetes_endpointslice_port_name], regex: kubernetes;https, action: keep}
  - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}

kubelet:
{{- range $job, $path := dict "kubelet" "/metrics" "kubelet-cadvisor" "/metrics/cadvisor" }}
- job_name: {{ $job }}
  scheme: https
  metrics_path: {{ $path }}
  {{- if eq $job "kubelet-cadvisor" }}
  # Its samples have timestamps, so ended containers would count for five more minutes.
  track_timestamps_staleness: true
  {{- end }}
  # Kubelets show certificates that no authority signed.
  tls_config: {insecure_skip_verify: true}
  authorization: {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
  kubernetes_sd_configs:
  - role: node
  relabel_configs:
  - {target_label: job, replacement: kubelet}
  - {source_labels: [__metrics_path__], target_label: metrics_path}
  - {source_labels: [__meta_kubernetes_node_name], target_label: node}
{{- end }}

annotations:
{{- range $suffix := list "" "-slow" }}
- job_name: kubernetes-service-endpoints{{ $suffix }}
  kubernetes_sd_configs:
  - role: endpointslice
  {{- include "norn.annotatedJob" (dict "kind" "service" "isSlow" $suffix) }}
  {{- include "norn.relabelAnnotations" "service" }}
  - {source_labels: [__meta_kubernetes_service_name], target_label: service}
  - {source_labels: [__meta_kubernetes_pod_node_name], target_label: node}
- job_name: kubernetes-pods{{ $suffix }}
  kubernetes_sd_configs:
  - role: pod
  {{- include "norn.annotatedJob" (dict "kind" "pod" "isSlow" $suffix) }}
  - {source_labels: [__meta_kubernetes_pod_phase], regex: Pending|Succeeded|Failed, action: drop}
  {{- include "norn.relabelAnnotations" "pod" }}
  # The IPv6 address of a container that declares no port has no brackets.
  - source_labels: [__meta_kubernetes_pod_ip, __meta_kubernetes_pod_annotation_prometheus_io_port]
    regex: (.*:.*);(\d+)
    replacement: "[$1]:$2"
    target_label: __address__
  - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
  - {source_labels: [__meta_kubernetes_pod_node_name], target_label: node}
{{- end }}
- job_name: prometheus-pushgateway
  honor_labels: true
  kubernetes_sd_configs:
  - role: service
  relabel_configs:
  - {source_labels: [__meta_kubernetes_service_annotation_prometheus_io_probe], regex: pushgateway, action: keep}

blackboxExporter:
- job_name: kubernetes-services
  honor_labels: true
  metrics_path: /probe
  params: {module: [http_2xx]}
  kubernetes_sd_configs:
  - role: service
  relabel_configs:
  - {source_labels: [__meta_kubernetes_service_annotation_prometheus_io_probe], regex: "true", action: keep}
  - {source_labels: [__address__], target_label: instance}
  - {source_labels: [__address__], target_label: __param_target}
  - {target_label: __address__, replacement: {{ toJson .Values.scrape.blackboxExporter }}}
  - {regex: __meta_kubernetes_service_label_(.+), action: labelmap}
  - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}
  - {source_labels: [__meta_kubernetes_service_name], target_label: service}
