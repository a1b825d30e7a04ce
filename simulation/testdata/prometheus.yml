global:
  scrape_interval: 1s
alerting:
  alertmanagers: [{static_configs: [{targets: ['alertmanager:1']}]}]
scrape_configs:
  - {job_name: app, static_configs: [{targets: ['target:1']}]}
