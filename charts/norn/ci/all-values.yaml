# Everything that is off by default.
objectStore: {bucket: b, region: eu-west-1, prefix: norn, existingSecret: keys}
externalLabels: {cluster: test}
retention: {raw: 15d, 5m: 90d, 1h: 2y, size: 500GB, undoWindow: 3d}
seriesLimits: {label: namespace, series: 200000, overrides: {payments: 1000000}, total: 3000000}
enforcedNamespaceLabel: namespace
excludedFromEnforcement: [{resource: servicemonitors, namespace: kube-system, name: kube-state-metrics}]
enforcedSampleLimit: 50000
enforcedTargetLimit: 1000
separateRoles: true
prometheusConfig:
  global: {scrape_interval: 15s}
  scrape_configs:
    - {job_name: kubernetes-pods, static_configs: [{targets: ["127.0.0.1:1"]}]}
    - job_name: with-password
      basic_auth: {username: u, password_file: /etc/norn/secrets/scrape/password}
      static_configs: [{targets: ["127.0.0.1:1"]}]
    - job_name: only-looks-secret
      authorization: {credentials_file: /etc/norn/secrets/scrape/token}
      params: {key: [a]}
      static_configs: [{targets: ["127.0.0.1:1"], labels: {key: a, source: "http://a:1/b@c"}}]
ruleFiles:
  team.yml:
    groups: [{name: team, rules: [{record: "job:up:sum", expr: "sum by (job) (up)"}]}]
secrets: [scrape]
secretNamespaces: [shop]
fileNamespaces: [kube-system]
clusterTls: {enabled: true, optional: true}
podMonitorSelector: {matchLabels: {release: prod}}
podMonitorNamespaceSelector: null
probeSelector: null
ingester:
  extraArgs: {log.level: debug, web.enable-lifecycle: null}
  extraEnv: [{name: TZ, value: UTC}]
  nodeSelector: {disk: fast}
  tolerations: [{key: db, operator: Exists}]
  podLabels: {team: platform}
  podAnnotations: {owner: platform}
  priorityClassName: high
alertmanager:
  config:
    route: {receiver: chat, group_by: [alertname]}
    receivers: [{name: chat, webhook_configs: [{url: "http://127.0.0.1:1/secret"}]}]
    templates: [/etc/norn/alertmanager/*.tmpl]
  templates: {own.tmpl: '{{ define "own" }}{{ .Status }}{{ end }}'}
ingress: {enabled: true, ingressClassName: nginx, hosts: [norn.example.com], tls: [{hosts: [norn.example.com], secretName: tls}]}
route: {main: {enabled: true, hostnames: [norn.example.com], parentRefs: [{name: gateway}]}}
networkPolicy: {enabled: true, grpcFrom: [{namespaceSelector: {matchLabels: {name: otel}}}]}
metaMonitoring:
  serviceMonitor: {enabled: true, labels: {release: prod}, interval: 15s, endpoint: {scheme: https, tlsConfig: {insecureSkipVerify: true}}}
  prometheusRule: {enabled: true, runbookUrl: "https://example.com/runbooks/"}
  dataSource: {enabled: true}
  dashboards: {enabled: true, annotations: {grafana_folder: Norn}}
web:
  configSecret: norn-web
  client:
    basic_auth: {username: norn, password_file: /etc/norn/web/password}
    tls_config: {ca_file: /etc/norn/web/ca.crt, server_name: norn}
  roleSecrets: {querier: norn-readers}
rulerApi: {enabled: true}
adminApi: {enabled: true, webConfigSecret: norn-admins}
recovery: {takeOverBucket: true, logShippingInterval: 30s}
extraObjects:
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: '{{ include "norn.fullname" . }}-extra'}, data: {a: b}}
jobs:
  command: [compare, "http://prometheus:9090", "http://norn:9090"]
