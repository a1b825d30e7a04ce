# Scrapes etcd with the client certificate in the Secret etcd-client, and adds its rules and dashboard.
norn:
  secrets: [etcd-client]
kube-prometheus-stack:
  kubeEtcd:
    enabled: true
    # The addresses of the members, if they are not pods in kube-system.
    endpoints: []
    service: {port: 2379, targetPort: 2379}
    serviceMonitor:
      scheme: https
      bearerTokenFile: ""
      caFile: /etc/norn/secrets/etcd-client/ca.crt
      certFile: /etc/norn/secrets/etcd-client/tls.crt
      keyFile: /etc/norn/secrets/etcd-client/tls.key
