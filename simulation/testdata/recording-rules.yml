groups:
  - name: read
    rules:
      - {record: each, expr: 'last_over_time(load[1s])'}
      - {record: total, expr: 'sum(each) or vector(0)'}
  - name: unrelated
    rules: [{record: o, expr: up}]
  - name: with_offset
    query_offset: 40s
    rules: [{record: copy, expr: total}]
