global:
  smtp_smarthost: 127.0.0.1:19998
  smtp_from: norn@example.org
  smtp_require_tls: false
  smtp_hello: here
route:
  receiver: all
  group_by: [alertname]
  group_wait: 1s
  group_interval: 2s
  repeat_interval: 1h
receivers:
  - name: all
    webhook_configs:
      - url: http://u%40:p@127.0.0.1:19999/webhook
      - url: http://127.0.0.1:19999/short
        max_alerts: 1
        send_resolved: false
      - url: http://127.0.0.1:19999/payload
        payload: {b: "x <&>", a: ["1", "[2, {k: v}]", true]}
    email_configs:
      - to: "A Person <a@example.org>, b@example.org"
        send_resolved: true
        headers: {subject: "Übersicht", X-Own: own}
        html: "<b>html</b>"
        text: "text = ü\n"
    slack_configs:
      - api_url: http://127.0.0.1:19999/slack
        send_resolved: true
        channel: "#channel"
        username: username
        color: color
        title: title
        title_link: http://title.link
        pretext: pretext
        text: text
        fields: [{title: one, value: "1"}, {title: two, value: "2", short: true}]
        short_fields: false
        footer: footer
        fallback: fallback
        callback_id: callback
        icon_emoji: ":emoji:"
        icon_url: http://icon
        image_url: http://image
        link_names: true
        actions:
          - {type: button, text: Go, url: "http://go", name: gone}
          - {type: button, text: Press, name: n, value: v, style: primary, confirm: {text: "Really?", ok_text: "Yes"}}
    pagerduty_configs:
      - routing_key: routing
        url: http://127.0.0.1:19999/pagerduty
        client: client
        client_url: http://client
        description: description
        details: {firing: f, resolved: r, num_firing: "1", num_resolved: "0", more: {k: ["1", x]}}
        images: [{src: "http://src", alt: alt}, {alt: none}]
        links: [{href: "http://href", text: link}]
        severity: critical
        class: class
        component: component
        group: group
    opsgenie_configs:
      - api_key: key
        api_url: http://127.0.0.1:19999/opsgenie
        message: message
        description: description
        source: source
        details: {own: detail}
        entity: entity
        responders: [{name: "one,two", type: teams}, {username: who, type: user}]
        actions: "a,b"
        tags: "t1,t2"
        note: note
        priority: P2
        update_alerts: true
    telegram_configs:
      - api_url: http://127.0.0.1:19999
        bot_token: token
        chat_id: -100
        message_thread_id: 7
        message: "<b>message</b>"
        disable_notifications: true
    discord_configs:
      - webhook_url: http://127.0.0.1:19999/discord
        content: content
        title: title
        message: message
        username: username
        avatar_url: http://avatar
    msteams_configs:
      - webhook_url: http://127.0.0.1:19999/msteams
        title: title
        summary: summary
        text: text
    msteamsv2_configs:
      - webhook_url: http://127.0.0.1:19999/msteamsv2
        title: title
        text: text
