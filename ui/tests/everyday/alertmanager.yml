route:
  receiver: nobody
  group_by: [alertname]
  group_wait: 0s
  routes:
    - { matchers: [alertname="Unsent"], receiver: closed }
    - { matchers: [alertname="AtNight"], receiver: closed, mute_time_intervals: [always] }
    - { matchers: [alertname="OffHours"], receiver: closed, active_time_intervals: [long-ago] }
time_intervals:
  - { name: always, time_intervals: [{ weekdays: ["sunday:saturday"] }] }
  - { name: long-ago, time_intervals: [{ years: ["2001"] }] }
inhibit_rules: [{ source_matchers: [alertname="Outage"], target_matchers: [alertname="Symptom"], equal: [device] }]
receivers:
  - name: nobody
  - name: closed
    webhook_configs: [{ url: "http://127.0.0.1:CLOSED_PORT/", payload: { text: '{{ template "missing" . }}' } }]
