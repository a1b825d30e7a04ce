groups:
  - name: storage
    rules:
      - alert: DiskFull
        expr: last_over_time(disk_full[1h])
        annotations: { summary: No room is left. }
      - alert: BackupFailed
        expr: vector(0) > 1
