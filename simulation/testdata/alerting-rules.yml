groups:
  - name: g
    rules:
      - {alert: Watchdog, expr: vector(1)}
      - {alert: Errors, expr: 'rate(asked_total[30s]) > 0.3'}
