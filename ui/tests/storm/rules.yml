groups:
  - name: shop
    rules:
      - alert: DiskFilling
        expr: last_over_time(disk_filling[1h])
        labels: { severity: warning }
        annotations: { summary: The disk is full within a day. }
      - alert: SlowStart
        expr: vector(1)
        for: 1h
        labels: { severity: critical }
      - alert: WriteFailing
        expr: vector(1)
        labels: { severity: page, team: db }
        annotations: { summary: The database takes no writes. }
      - alert: Broken
        expr: vector(1) + on () last_over_time(disk_filling[1h])
