# For Argo CD, which cannot look up Grafana's generated password and would replace it at each sync: docs/kubernetes/eks.md.
# Needs the Secret grafana-admin, with the keys admin-user and admin-password.
kube-prometheus-stack:
  grafana:
    admin: {existingSecret: grafana-admin}
