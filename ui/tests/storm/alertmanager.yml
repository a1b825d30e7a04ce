route:
  receiver: nobody
  group_by: [alertname]
  group_wait: 0s
  routes: [{ matchers: [severity="page"], receiver: pager }]
receivers:
  - name: nobody
  - name: pager
    webhook_configs: [{ url: "http://127.0.0.1:CLOSED_PORT/" }]
