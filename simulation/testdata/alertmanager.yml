route: {receiver: hook, group_by: [alertname], group_wait: 1s, group_interval: 1s}
receivers:
  - {name: hook, webhook_configs: [{url: 'http://webhook:1'}]}
