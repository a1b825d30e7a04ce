# Each section takes all values of the chart with its name. Installation and recipes: docs/stack.md.

norn:
  # The addresses below rely on this name.
  fullnameOverride: norn
  scrape:
    # The ServiceMonitor of kube-prometheus-stack does it, and drops buckets that no rule reads.
    apiserver: false
    # A target with both annotations and a monitor, such as CoreDNS, would be scraped twice.
    annotations: false
  metaMonitoring:
    prometheusRule: {enabled: true}
    dashboards: {enabled: true}
  alertmanager:
    # Notifies nobody until the receiver `default` gets an integration, as in values-teams.yaml.
    config:
      route:
        receiver: default
        group_by: [namespace, alertname]
        routes:
          - {receiver: nobody, matchers: ['alertname=~"Watchdog|InfoInhibitor"']}
      receivers: [{name: default}, {name: nobody}]
      # The Kubernetes rules are written for these: one alert at several severities, and infos that matter only beside a warning.
      inhibit_rules:
        - {source_matchers: [severity=critical], target_matchers: ['severity=~"warning|info"'], equal: [namespace, alertname]}
        - {source_matchers: [alertname=InfoInhibitor], target_matchers: [severity=info], equal: [namespace]}

kube-prometheus-stack:
  # Norn does the work of these three. The operator's CRDs are still installed.
  prometheus: {enabled: false}
  alertmanager: {enabled: false}
  prometheusOperator: {enabled: false}
  defaultRules:
    rules: {prometheus: false, alertmanager: false, prometheusOperator: false, configReloaders: false}
  # This monitor needs a Service that the operator maintains. Norn finds kubelets through the nodes.
  kubelet:
    serviceMonitor: {enabled: false}
  # CoreDNS asks for no token, and its monitor would send Norn's without TLS.
  coreDns:
    serviceMonitor: {bearerTokenFile: ""}
  # Most clusters hide these from pods, so their "down" alerts would always fire.
  kubeControllerManager: {enabled: false}
  kubeScheduler: {enabled: false}
  kubeProxy: {enabled: false}
  kubeEtcd: {enabled: false}
  grafana:
    sidecar:
      # Shows the variable `cluster`. While it is hidden, dashboards take the first cluster in the alphabet, which may be another one.
      dashboards:
        multicluster: {global: {enabled: true}, etcd: {enabled: true}}
      datasources:
        name: Norn
        url: http://norn:9090
        # Keep it equal to norn.scrapeInterval: Grafana derives the ranges of rates from it.
        defaultDatasourceScrapeInterval: 30s
        # Grafana's timeout in seconds. Keep Norn's below it, so that panels show the other clusters when one is too slow.
        timeout: 60
        # With max_age, viewers share the answers to instant queries for that long. Leave it out to turn that off.
        customQueryParameters: partial_response=true&timeout=55s&max_age=10s
        extraJsonData: {prometheusType: Prometheus, prometheusVersion: 3.5.0}
        alertmanager: {url: "http://norn:9090"}

prometheus-adapter:
  enabled: false
  prometheus: {url: "http://norn", port: 9090}
