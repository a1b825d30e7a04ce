global: { evaluation_interval: 1s, scrape_interval: 5s, external_labels: { cluster: eu } }
rule_files: [rules.yml]
norn: { storage: { out_of_order_time_window: 2d } }
scrape_configs:
  - job_name: serviceMonitor/shop/web/0
    static_configs:
      - { targets: ["127.0.0.1:OWN_PORT"], labels: { env: prod } }
      - { targets: ["127.0.0.1:CLOSED_PORT"], labels: { env: prod-eu } }
      - { targets: ["127.0.0.1:CLOSED_PORT"], labels: { env: staging } }
    relabel_configs:
      - { target_label: job, replacement: web }
      - { source_labels: [env], regex: staging, action: drop }
      - { target_label: team, replacement: shop }
