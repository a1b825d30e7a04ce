{{- $name := include "norn.fullname" . }}
{{- $service := default $name .Values.service.name }}
{{- if .Values.networkPolicy.enabled }}
# Everybody may ask over HTTP, and send OpenTelemetry's metrics; gRPC, by which the roles talk to one another, is theirs alone.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "norn.metadata" (dict "root" . "name" $name) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "norn.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        {{- range include "norn.roles" . | fromJsonArray }}
        - {port: {{ include "norn.port" . }}}
        {{- end }}
        - {port: 4317}
    {{- if .Values.otherClusters.served }}
    - ports:
        - {port: 9096}
      {{- with .Values.networkPolicy.clustersFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
    - from:
        - podSelector:
            matchLabels:
              {{- include "norn.selector" . | nindent 14 }}
        {{- with .Values.networkPolicy.grpcFrom }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
{{- with .Values.ingress }}
{{- if .enabled }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "norn.metadata" (dict "root" $ "name" $name "component" "querier") | nindent 2 }}
  {{- with deepCopy (.annotations | default dict) }}
  {{- $check := "alb.ingress.kubernetes.io/healthcheck-path" }}
  {{- if eq (get . $check | toString) "/-/ready" }}{{ $_ := set . $check (print (include "norn.routePrefix" $) "/-/ready") }}{{ end }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .ingressClassName }}
  ingressClassName: {{ . }}
  {{- end }}
  rules:
    {{- range $host := default (list "") .hosts }}
    - {{ with $host }}host: {{ . | quote }}
      {{ end }}http:
        paths:
          {{- range $path := $.Values.ingress.paths }}
          - path: {{ $path }}
            pathType: {{ $.Values.ingress.pathType }}
            backend: {service: {name: {{ $service }}, port: {name: http}}}
          {{- end }}
    {{- end }}
  {{- with .tls }}
  tls:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- end }}
{{- with .Values.route.main }}
{{- if .enabled }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  {{- include "norn.metadata" (dict "root" $ "name" $name "component" "querier") | nindent 2 }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  parentRefs:
    {{- toYaml .parentRefs | nindent 4 }}
  {{- with .hostnames }}
  hostnames:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    - backendRefs:
        - {name: {{ $service }}, port: {{ $.Values.service.port }}}
{{- end }}
{{- end }}
