# The defaults of the chart of 0.2.0. An installation that was always upgraded with --reuse-values still has them, and no later ones.
image:
  repository: norn
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
nameOverride: ""
fullnameOverride: ""
clusterName: ""
externalLabels: {}
scrapeInterval: 30s
retention:
  raw: 15d
  5m: ""
  1h: ""
  size: ""
objectStore:
  bucket: ""
  endpoint: ""
  region: ""
  prefix: ""
  insecure: false
  existingSecret: ""
serviceAccount:
  create: true
  name: ""
  annotations: {}
seriesLimits:
  label: ""
  series: 0
  overrides: {}
  total: 0
scrape:
  kubelet: true
  apiserver: true
  annotations: true
  norn: true
prometheusConfig: {}
ruleFiles: {}
secrets: []
serviceMonitorSelector: {}
serviceMonitorNamespaceSelector: {}
podMonitorSelector: {}
podMonitorNamespaceSelector: {}
probeSelector: {}
probeNamespaceSelector: {}
scrapeConfigSelector: {}
scrapeConfigNamespaceSelector: {}
ruleSelector: {}
ruleNamespaceSelector: {}
enforcedNamespaceLabel: ""
enforcedSampleLimit: 0
enforcedTargetLimit: 0
secretNamespaces: []
fileNamespaces: []
clusterKey:
  existingSecret: ""
clusterTls:
  enabled: false
  optional: false
  issuerRef: {}
separateRoles: false
ingester:
  replicas: 3
  shards: 3
  persistentVolume:
    size: 50Gi
    storageClass: ""
  zoneSpread: ScheduleAnyway
  resources:
    requests: {cpu: 500m, memory: 2Gi}
    limits: {memory: 4Gi}
querier:
  replicas: 2
  resources:
    requests: {cpu: 100m, memory: 512Mi}
    limits: {memory: 2Gi}
gateway:
  replicas: 2
  cacheSize: 10Gi
  resources:
    requests: {cpu: 50m, memory: 256Mi}
    limits: {memory: 1Gi}
scraper:
  replicas: 2
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}
compactor:
  replicas: 1
  resources:
    requests: {cpu: 50m, memory: 256Mi}
    limits: {memory: 2Gi}
ruler:
  replicas: 2
  resources:
    requests: {cpu: 50m, memory: 128Mi}
    limits: {memory: 512Mi}
alertmanager:
  config: {}
  templates: {}
  existingSecret: ""
  replicas: 2
  resources:
    requests: {cpu: 20m, memory: 64Mi}
    limits: {memory: 512Mi}
web:
  configSecret: ""
  client: {}
  roleSecrets: {}
adminApi:
  enabled: false
  webConfigSecret: ""
otherClusters:
  served: false
  tls: {}
  allowUnauthenticated: false
  service: {type: ClusterIP, annotations: {}}
  clusters: []
  thanos: []
service:
  name: ""
  type: ClusterIP
  port: 9090
  annotations: {}
  trafficDistribution: PreferClose
ingress:
  enabled: false
  ingressClassName: ""
  annotations: {}
  hosts: []
  paths: [/]
  pathType: Prefix
  tls: []
route:
  main:
    enabled: false
    annotations: {}
    hostnames: []
    parentRefs: []
networkPolicy:
  enabled: true
  grpcFrom: []
  clustersFrom: []
metaMonitoring:
  serviceMonitor: {enabled: false, labels: {}, interval: "", endpoint: {}}
  prometheusRule: {enabled: false, labels: {}, runbookUrl: ""}
  dashboards: {enabled: false, labels: {grafana_dashboard: "1"}, annotations: {}}
recovery:
  takeOverBucket: false
minio:
  enabled: false
  image: quay.io/minio/minio:RELEASE.2025-04-22T22-12-26Z
  args: [server, /data, "--address=:9000"]
  size: 20Gi
  storageClass: ""
  resources:
    requests: {cpu: 100m, memory: 256Mi}
extraObjects: []
