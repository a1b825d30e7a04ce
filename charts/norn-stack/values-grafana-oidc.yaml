# Grafana behind an Ingress with TLS, with login by OpenID Connect. Needs the Secrets grafana-tls and grafana-oidc.
kube-prometheus-stack:
  grafana:
    ingress:
      enabled: true
      hosts: [grafana.example.com]
      tls: [{secretName: grafana-tls, hosts: [grafana.example.com]}]
    envValueFrom:
      GF_AUTH_GENERIC_OAUTH_CLIENT_SECRET:
        secretKeyRef: {name: grafana-oidc, key: client-secret}
    grafana.ini:
      server: {root_url: "https://grafana.example.com"}
      security: {cookie_secure: true}
      auth: {disable_login_form: true}
      auth.generic_oauth:
        enabled: true
        client_id: grafana
        auth_url: https://login.example.com/authorize
        token_url: https://login.example.com/token
        api_url: https://login.example.com/userinfo
        scopes: openid profile email groups
        use_pkce: true
        # Users in neither group are refused.
        role_attribute_path: contains(groups, 'platform') && 'Admin' || contains(groups, 'developers') && 'Viewer' || ''
        role_attribute_strict: true
