# Norn on Kubernetes. Give image.repository, objectStore.bucket and objectStore.region.
#
# As it stands: three pods with all roles, for a million series. values-large.yaml gives each role pods of its own.

# -- cluster; single: one pod, which needs no bucket; hub: only queriers, over otherClusters; spoke: one pod that scrapes and sends by
# remote write; readonly: one pod that reads a dead cluster's bucket. Each has a file values-MODE.yaml. Samples do not move when the mode of a release changes
mode: cluster

image:
  # -- The image in your registry. The default works only on nodes that it was loaded into
  repository: norn
  # -- [default: the chart's appVersion]
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

nameOverride: ""
fullnameOverride: ""

# -- Name of the cluster; fixed once it has started. [default: the full name of the release]
clusterName: ""
# -- Labels of everything that is stored here, such as {cluster: prod-eu}
externalLabels: {}
# -- How often targets are scraped, unless their job says otherwise
scrapeInterval: 30s

# -- How long samples are kept: raw, and downsampled to five minutes and to an hour, which is done only if those are kept longer [default: the retention in force, at first 15d]
retention:
  raw: ""
  5m: ""
  1h: ""
  # -- How much room all blocks may take, as 500GB or 10Gi; 0B for no limit [default: no limit; half of minio.size for a new cluster on the chart's own store]
  size: ""
  # -- How long what retention or a delete removed can be brought back; at least 1d [default: 2d]
  undoWindow: ""
  # -- Shorter retentions by selector, as [{match: '{job="debug"}', keep: 3d}]; the first match counts
  rules: []

# Where blocks are kept.
objectStore:
  # -- S3, GCS or AZURE. For the last two, serviceAccount.annotations name a workload identity, or configSecret has the keys
  type: S3
  # -- For AZURE, the container
  bucket: ""
  # -- For AZURE, the account that has the container
  storageAccount: ""
  # -- host or host:port; for AZURE, the domain after the account's name [default: the cloud's own, for S3 in the region]
  endpoint: ""
  # -- Without it and an endpoint, S3's global endpoint is used, which fails in newer regions
  region: ""
  # -- Put before all names, so that several clusters share a bucket
  prefix: ""
  # -- Plain HTTP
  insecure: false
  # -- Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Not needed for pods with a role (IRSA, EKS Pod Identity)
  existingSecret: ""
  # -- More keys of `config` in Thanos's object store file, such as sse_config. Files that they name come from extraVolumes
  extraConfig: {}
  # -- Or a Secret with that whole file and the files that it names, mounted as /etc/norn/objstore. Changes other than keys and ca_file need a restart
  configSecret: ""
  configSecretKey: objstore.yml

# A class of volumes that can grow, and are made in the zone of their pod. Claims that name no class use it. It outlives the release.
storageClass:
  create: false
  name: gp3
  # -- ebs.csi.eks.amazonaws.com with EKS Auto Mode, also without `create`: pods then do not name the label of managed node groups
  provisioner: ebs.csi.aws.com
  parameters: {type: gp3, encrypted: "true"}

# norn doctor runs at each installation and upgrade. Before it: config, rules, alertmanager, storage-class, zones. After it, and in
# helm test: credentials, bucket, clusters.
doctor:
  enabled: true
  # -- Checks that do not fail the release. An autoscaler may yet add nodes in other zones, and a far outage should not block an upgrade
  warnOnly: [zones, clusters]
  skip: []
  # -- Restart ingesters although one is down and no other can be spared, or remove some whose replicas do not fit. Set it only for an upgrade that is the cure
  allowDegraded: false
# The pods of hooks, tests and recovery. They run on the nodes that ingesters may use.
jobs:
  podLabels: {}
  podAnnotations: {}
  # -- Arguments of norn for the Job in templates/command.yaml. Set them only for helm template: docs/kubernetes/operate.md#run-a-command
  command: []

# The account of the pods that touch the bucket; eks.amazonaws.com/role-arn among its annotations names their role.
serviceAccount:
  create: true
  name: ""
  annotations: {}
  # -- With separateRoles, those of the account of scrapers, rulers and Alertmanagers, which sign requests for AWS
  scraperAnnotations: {}

# How many series there may be; 0 for no limit. New ones beyond are refused, and their senders told why; those that exist go on.
# Changes take effect within a minute, without a restart.
seriesLimits:
  # -- The label whose values have limits, such as namespace. enforcedNamespaceLabel makes it true
  label: ""
  # -- Limit of each value that overrides does not name
  series: 0
  # -- Limits by value, such as {payments: 1000000}
  overrides: {}
  # -- Limit of all series. What the ingesters' memory takes is a limit in any case
  total: 0

# -- Tenants and grants, as in docs/tenants.md; platform_namespaces is the release's by default. Changes take effect within a minute, without a restart
access: {}
# -- Note which metrics are read, for the page Usage
usage: true

# What is scraped without further configuration. A job of the same name in prometheusConfig takes the place of one of these.
scrape:
  # -- The kubelets: their own metrics, and those of containers
  kubelet: true
  apiserver: true
  # -- Pods and services with the annotation prometheus.io/scrape or prometheus.io/scrape-slow: "true", and services with
  # prometheus.io/probe: pushgateway
  annotations: true
  # -- host:port of a blackbox exporter, which then probes services with prometheus.io/probe: "true"
  blackboxExporter: ""
  # -- Norn itself
  norn: true

# -- Prometheus's configuration (prometheus.yml) as a structure. Its jobs are added to those above. It ends in a ConfigMap: secrets
# only by the *_file keys, from `secrets`
prometheusConfig: {}
# -- Files of recording and alerting rules by name, each {groups: [...]}
ruleFiles: {}
rulerApi:
  # -- Take rule groups from mimirtool, Alloy and `norn rules`. Without `access`, whoever may query may change them: docs/ruler-api.md
  enabled: false
# -- Secrets of this namespace, each mounted at /etc/norn/secrets/NAME in scrapers, rulers and queriers; those that access.issuers name, in all roles; those of remote_write, in ingesters
secrets: []

# Which resources of prometheus-operator are read. As in its Prometheus resource: {} is all, null is none; no namespace selector
# (null) means this namespace.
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
# -- For the built-in Alertmanager: docs/alertmanager-configs.md
alertmanagerConfigSelector: null
alertmanagerConfigNamespaceSelector: {}
# -- Which alerts they apply to: OnNamespace, OnNamespaceExceptForAlertmanagerNamespace or None
alertmanagerConfigMatcherStrategy: OnNamespace
# -- Label that gets the namespace of such a resource on all its targets, samples and results of rules, whatever it says itself
enforcedNamespaceLabel: ""
# -- Resources that it leaves alone, each {resource, namespace, name}; a list replaces the default [default: all in the release's namespace]
excludedFromEnforcement: null
# -- The most samples of one scrape, and targets of one job, that such a resource can have; 0 for no limit
enforcedSampleLimit: 0
enforcedTargetLimit: 0
# -- Namespaces whose Secrets those resources may name
secretNamespaces: []

# -- Namespaces whose resources may name files of the scraper or Alertmanager, such as the token of its account, and use its
# cloud identity [default: that of the release]
fileNamespaces: []

# The key by which Norn's processes know one another, and commands like norn drain. It is made when it is first needed: in the
# modes single and readonly, only with web.configSecret or access.
clusterKey:
  # -- Secret with one or more keys, one a line, under the name `key`
  existingSecret: ""
# Certificates for the traffic between Norn's processes, made by cert-manager.
clusterTls:
  enabled: false
  # -- While a running cluster changes: processes without certificates are answered, too
  optional: false
  # -- Who signs, as in a Certificate of cert-manager [default: an authority of the cluster's own]
  issuerRef: {}

# -- Give each role pods of its own, as values-large.yaml does. Otherwise each ingester's pod has a container for each role
separateRoles: false

# -- Put the compactor's scratch space, and the gateway's cache in shared pods, on volumes that come and go with the pod instead of
# the node's disk
ephemeralClaims: false
# -- For all of Norn's containers, and the Jobs that use the bucket
extraVolumes: []
extraVolumeMounts: []

# Each role takes, wherever it runs:
#   resources                       without requests.memory, the container requests its limit: docs/kubernetes.md#sizes
#   extraEnv, extraVolumes, extraVolumeMounts, extraContainers (sidecars), initContainers
#   extraArgs                       flags without dashes, as a map, with null for one that takes no value; they replace the chart's own
# and for its pods, where without separateRoles only the ingester's count:
#   replicas                        [default: 3 ingesters, 1 compactor, and 2 of each other role]
#   podAnnotations, podLabels, nodeSelector, tolerations, affinity, priorityClassName
#   topologySpreadConstraints       replace the chart's; one without labelSelector gets that of the pods
#   preStopSeconds                  how long a stopping pod goes on serving, until load balancers have dropped it [default: 5]
#   terminationGracePeriodSeconds   an ingester that is still needed waits this long for its peer [default: 3600 for ingesters, preStopSeconds and 55 for others]
# Queriers, gateways, scrapers, compactors and rulers with pods of their own also take:
#   autoscaling.enabled             a HorizontalPodAutoscaler sets the number of pods. Enabling it later leaves one pod for a moment
#   autoscaling.minReplicas         [default: replicas]
#   autoscaling.maxReplicas         [default: three times the minimum]
#   autoscaling.targetCPUUtilizationPercentage   of the container's request [default: 70]
#   autoscaling.metrics             replace that target
#   autoscaling.behavior            [default: after ten quiet minutes, one pod goes every five]
# A path in web.external-url or web.route-prefix of the querier, or of standalone, moves its routes, probes and data source.
ingester:
  # -- At least 3, and in three zones a multiple of 3. Replicas move before a pod goes; the preflight refuses a number that they do not fit on
  replicas: null
  # -- The least number of shards. They split by themselves, and never merge
  shards: 1
  # -- Pushes wait up to 220 ms for one another, which saves processor time with many shards: docs/pushing.md
  joinPushes: false
  persistentVolume:
    # -- A million series fill about 0.7 GB an hour until blocks are in the bucket. To change size or class later:
    # docs/kubernetes/operate.md
    size: 50Gi
    # -- [default: the cluster's default class]
    storageClass: ""
  # -- DoNotSchedule spreads pods evenly over the zones that have a node for them; nodes must have zones then
  zoneSpread: ScheduleAnyway
  # -- With DoNotSchedule: pods wait for nodes in this many zones rather than share one; 0 for any number
  minZones: 0
  # -- With DoNotSchedule: pods wait rather than share a node
  onePerNode: false
  resources:
    requests: {cpu: 500m}
    limits: {memory: 4Gi}
querier:
  resources:
    requests: {cpu: 100m}
    limits: {memory: 2Gi}
gateway:
  # -- Disk for cached parts of blocks
  cacheSize: 10Gi
  # -- With separateRoles or ephemeralClaims [default: the cluster's default class]
  storageClass: ""
  resources:
    requests: {cpu: 50m}
    limits: {memory: 1Gi}
scraper:
  resources:
    requests: {cpu: 150m}
    limits: {memory: 2Gi}
compactor:
  # -- Disk for the output of a merge. On the node's disk it is a request, not a limit
  scratchSize: 4Gi
  # -- With ephemeralClaims [default: the cluster's default class]
  storageClass: ""
  resources:
    requests: {cpu: 50m}
    limits: {memory: 2Gi}
ruler:
  resources:
    requests: {cpu: 50m}
    limits: {memory: 512Mi}
# The one process of the modes single, spoke and readonly. It takes the keys of a role, except replicas.
standalone:
  # -- With a bucket it also holds gateway.cacheSize. A spoke may set enabled to false, and then loses its backlog with its pod
  persistentVolume: {enabled: true, size: 20Gi, storageClass: ""}
  resources:
    requests: {cpu: 100m}
    limits: {memory: 1536Mi}

# Tells people of alerts, so that no other Alertmanager is needed. It runs when it has a configuration.
alertmanager:
  # -- alertmanager.yml as a structure. It ends in a Secret
  config: {}
  # -- Its template files by name, for `templates: [/etc/norn/alertmanager/*.tmpl]`
  templates: {}
  # -- Or the name of a Secret that has all these files, alertmanager.yml among them
  existingSecret: ""
  # -- The key of alertmanager.yml in that Secret; prometheus-operator's have alertmanager.yaml
  existingSecretKey: alertmanager.yml
  resources:
    requests: {cpu: 20m}
    limits: {memory: 512Mi}

# TLS and users of the HTTP servers: docs/operations/security.md
web:
  # -- Secret with web.yml, in the format of Prometheus's --web.config.file, and the certificates that it names; mounted as /etc/norn/web
  configSecret: ""
  # -- How Norn's pods ask one another then: basic_auth with a password_file; tls_config where web.yml has TLS
  client: {}
  # -- Secrets with another web.yml by role, such as {querier: norn-readers}; mounted as /etc/norn/own-web. TLS is on in all or in none
  roleSecrets: {}

# One more querier, with the API that deletes series. It has no Service and no Ingress: kubectl port-forward reaches it.
adminApi:
  enabled: false
  # -- Secret with the web.yml of its users; mounted as /etc/norn/own-web
  webConfigSecret: ""

# Queries over many clusters.
otherClusters:
  # -- Let queriers of other clusters, and of Thanos, ask this cluster at port 9096 of the Service NAME-clusters
  served: false
  # -- Certificate for that port, as norn.global.tls has it; its files come from `secrets`
  tls: {}
  # -- Serve that port without tls.client_ca_file although the queriers' web.yml asks for credentials: a service mesh or networkPolicy.clustersFrom guards it
  allowUnauthenticated: false
  # -- How that Service is reached from outside, such as {type: LoadBalancer}. It takes internal, loadBalancerSourceRanges and
  # loadBalancerClass as `service` does
  service: {type: ClusterIP, annotations: {}}
  # -- Clusters that are read beside this one, as norn.global.clusters has them. A change restarts nothing
  clusters: []
  # -- Stores of Thanos that are read, as norn.global.thanos has them
  thanos: []

# The Service with the address for Grafana, Prometheus servers that write, and batch jobs.
service:
  # -- [default: the full name of the release]
  name: ""
  type: ClusterIP
  # -- Keep a LoadBalancer off the internet, on AWS, Azure and Google Cloud [default: unless callers need credentials, or an
  # annotation asks for a public one]
  internal: null
  loadBalancerSourceRanges: []
  loadBalancerClass: ""
  port: 9090
  annotations: {}
  # -- Keeps traffic within a zone, which costs nothing there; null spreads it over all
  trafficDistribution: PreferClose
ingress:
  enabled: false
  # -- Something in front of Norn, such as oauth2-proxy, authenticates every request. Otherwise Norn must ask for credentials: see web
  proxyAuthenticates: false
  ingressClassName: ""
  annotations: {}
  hosts: []
  paths: [/]
  pathType: Prefix
  tls: []
# Gateway API
route:
  main:
    enabled: false
    # -- As for ingress
    proxyAuthenticates: false
    annotations: {}
    hostnames: []
    parentRefs: []

networkPolicy:
  # -- Lets only Norn's own pods call its gRPC ports; HTTP and OpenTelemetry's port 4317 stay open
  enabled: true
  # -- Further callers of gRPC, such as OpenTelemetry collectors that send to port 9095: a list of NetworkPolicyPeer
  grpcFrom: []
  # -- Who may call port 9096 of otherClusters.served, besides those of grpcFrom: a list of NetworkPolicyPeer [default: everybody]
  clustersFrom: []

# What other systems are given to watch Norn.
metaMonitoring:
  # endpoint has further keys, such as scheme, tlsConfig and basicAuth where web.yml asks for them
  serviceMonitor: {enabled: false, labels: {}, interval: "", endpoint: {}}
  # Norn serves the runbooks itself: set runbookUrl to its URL in a browser, followed by /runbooks
  prometheusRule: {enabled: false, labels: {}, runbookUrl: ""}
  dashboards: {enabled: false, labels: {grafana_dashboard: "1"}, annotations: {}}
  # A data source for Grafana's sidecar, which asks for partial results while a cluster is away; it has no credentials.
  # Viewers share the answers to instant queries for maxAge; "" turns that off
  dataSource: {enabled: false, maxAge: 10s, labels: {grafana_datasource: "1"}}

recovery:
  # -- Found a new cluster on the blocks and logs that a lost one left in the bucket. Its Job fails while a cluster runs there
  takeOverBucket: false
  # -- How often logs are shipped to the bucket, which is about what is lost with all volumes; 0s for never [default: 1m]
  logShippingInterval: ""
  # -- For a drill: start from the bucket of another cluster, and write nothing to it
  readOnlyBucket: false

# An S3-compatible store for trials, with one disk and no copy. Any image will do that takes the arguments.
minio:
  enabled: false
  # MinIO has withdrawn its own images. This is the community's fork from github.com/pgsty/silo.
  image: docker.io/pgsty/silo:RELEASE.2026-11-12T00-00-00Z@sha256:c20d112390b9a9ce8c11b8af95ad35bcaa62f4759663c09c936cd8d2b511f329
  args: [server, /data, "--address=:9000"]
  size: 20Gi
  storageClass: ""
  nodeSelector: {}
  tolerations: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# -- Further objects, as structures or text with templates
extraObjects: []
