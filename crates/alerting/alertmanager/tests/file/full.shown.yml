global:
  resolve_timeout: 5m
  http_config:
    follow_redirects: true
    enable_http2: true
  smtp_from: a@example.org
  smtp_hello: localhost
  smtp_smarthost: localhost:25
  smtp_require_tls: true
  smtp_tls_config:
    insecure_skip_verify: false
  slack_api_url: <secret>
  slack_app_url: https://slack.com/api/chat.postMessage
  pagerduty_url: https://events.pagerduty.com/v2/enqueue
  opsgenie_api_url: https://api.opsgenie.com/
  wechat_api_url: https://qyapi.weixin.qq.com/cgi-bin/
  victorops_api_url: https://alert.victorops.com/integrations/generic/20131114/alert/
  telegram_api_url: https://api.telegram.org
  webex_api_url: https://webexapis.com/v1/messages
  rocketchat_api_url: https://open.rocket.chat/
route:
  receiver: default
  group_by:
  - alertname
  - cluster
  continue: false
  routes:
  - receiver: team-a
    matchers:
    - team="a"
    - x=~"1|2"
    continue: true
  - group_by:
    - '...'
    match:
      team: b
    match_re:
      sev: c.*
    mute_time_intervals:
    - night
    continue: false
  group_wait: 2s
  group_interval: 4s
  repeat_interval: 1h
inhibit_rules:
- source_matchers:
  - sev="critical"
  target_matchers:
  - sev="warning"
  equal:
  - cluster
receivers:
- name: default
  labels:
    name: default
  webhook_configs:
  - send_resolved: true
    http_config:
      follow_redirects: true
      enable_http2: true
    url: <secret>
    url_file: ""
    max_alerts: 0
    timeout: 0s
- name: team-a
  labels:
    name: team-a
  discord_configs:
  - send_resolved: true
    http_config:
      follow_redirects: true
      enable_http2: true
    webhook_url: <secret>
    title: '{{ template "discord.default.title" . }}'
    message: '{{ template "discord.default.message" . }}'
  email_configs:
  - send_resolved: false
    to: b@example.org
    from: a@example.org
    hello: localhost
    smarthost: localhost:25
    headers:
      From: a@example.org
      Subject: '{{ template "email.default.subject" . }}'
      To: b@example.org
    html: '{{ template "email.default.html" . }}'
    require_tls: true
    tls_config:
      insecure_skip_verify: false
  pagerduty_configs:
  - send_resolved: true
    http_config:
      follow_redirects: true
      enable_http2: true
    routing_key: <secret>
    url: https://events.pagerduty.com/v2/enqueue
    client: '{{ template "pagerduty.default.client" . }}'
    client_url: '{{ template "pagerduty.default.clientURL" . }}'
    description: '{{ template "pagerduty.default.description" .}}'
    details:
      firing: '{{ .Alerts.Firing | toJson }}'
      num_firing: '{{ .Alerts.Firing | len }}'
      num_resolved: '{{ .Alerts.Resolved | len }}'
      resolved: '{{ .Alerts.Resolved | toJson }}'
    source: '{{ template "pagerduty.default.client" . }}'
    timeout: 0s
  slack_configs:
  - send_resolved: false
    http_config:
      follow_redirects: true
      enable_http2: true
    api_url: <secret>
    app_url: https://slack.com/api/chat.postMessage
    channel: '#x'
    username: '{{ template "slack.default.username" . }}'
    color: '{{ template "slack.default.color" . }}'
    title: '{{ template "slack.default.title" . }}'
    title_link: '{{ template "slack.default.titlelink" . }}'
    pretext: '{{ template "slack.default.pretext" . }}'
    text: '{{ template "slack.default.text" . }}'
    fields:
    - title: a
      value: b
    short_fields: false
    footer: '{{ template "slack.default.footer" . }}'
    fallback: '{{ template "slack.default.fallback" . }}'
    callback_id: '{{ template "slack.default.callbackid" . }}'
    icon_emoji: '{{ template "slack.default.iconemoji" . }}'
    icon_url: '{{ template "slack.default.iconurl" . }}'
    link_names: false
    update_message: false
    timeout: 0s
  webhook_configs:
  - send_resolved: true
    http_config:
      follow_redirects: true
      enable_http2: true
    url: <secret>
    url_file: ""
    max_alerts: 1
    timeout: 0s
  opsgenie_configs:
  - send_resolved: true
    http_config:
      follow_redirects: true
      enable_http2: true
    api_key: <secret>
    api_url: https://api.opsgenie.com/
    message: '{{ template "opsgenie.default.message" . }}'
    description: '{{ template "opsgenie.default.description" . }}'
    source: '{{ template "opsgenie.default.source" . }}'
  telegram_configs:
  - send_resolved: true
    http_config:
      follow_redirects: true
      enable_http2: true
    api_url: https://api.telegram.org
    bot_token: <secret>
    chat_id: 5
    message: '{{ template "telegram.default.message" . }}'
    parse_mode: HTML
  msteams_configs:
  - send_resolved: true
    http_config:
      follow_redirects: true
      enable_http2: true
    webhook_url: <secret>
    title: '{{ template "msteams.default.title" . }}'
    summary: '{{ template "msteams.default.summary" . }}'
    text: '{{ template "msteams.default.text" . }}'
  msteamsv2_configs:
  - send_resolved: true
    http_config:
      follow_redirects: true
      enable_http2: true
    webhook_url: <secret>
    title: '{{ template "msteamsv2.default.title" . }}'
    text: '{{ template "msteamsv2.default.text" . }}'
templates: []
time_intervals:
- name: night
  time_intervals:
  - times:
    - start_time: "00:00"
      end_time: "06:00"
    weekdays: ['monday:friday', sunday]
    days_of_month: ["1:5", '-3:-1']
    months: ["1:3", "12"]
    years: ['2020:2030']
    location: Europe/Berlin
