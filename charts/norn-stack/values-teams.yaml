# Sends alerts to a workflow of Microsoft Teams, whose URL is in the Secret teams.
norn:
  secrets: [teams]
  alertmanager:
    config:
      receivers:
        - name: default
          msteamsv2_configs: [{webhook_url_file: /etc/norn/secrets/teams/url}]
        - name: nobody
