global:
  scrape_interval: 15s
  scrape_protocols: [OpenMetricsText1.0.0, PrometheusText0.0.4]
  external_labels: {cluster: "${CLUSTER}", zone: a}
rule_files: ["rules/*.yml"]
scrape_configs:
  - job_name: node
    honor_labels: yes
    params: {module: [http]}
    body_size_limit: 10MB
    basic_auth: &auth {username: u, password: "p"}
    static_configs:
      - targets: ["a:9100", 'b:9100']
        labels: {env: prod, port: 010}
    relabel_configs: &rules
      - source_labels: [__address__]
        regex: '(.*):\d+'
        target_label: host
        replacement: ${1}
      - {action: labelmap, regex: "__meta_(.+)"}
      - {action: hashmod, source_labels: [host], modulus: 8, target_label: __tmp}
  - job_name: other
    basic_auth: *auth
    relabel_configs: *rules
alerting: {alertmanagers: [{static_configs: [{targets: []}]}]}
storage: {tsdb: {out_of_order_time_window: 30m}}
norn:
  cluster: {name: c, shards: 4, ingesters: [{name: i-0, address: "a:1"}]}
  objstore: {type: S3, config: {bucket: b, insecure: true}}
