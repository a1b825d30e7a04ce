# Where the VPC CNI enforces NetworkPolicies, a Service needs the port of its container: that of Norn's queriers.
norn:
  service: {port: 9100}
kube-prometheus-stack:
  grafana:
    sidecar:
      datasources:
        url: http://norn:9100
        alertmanager: {url: "http://norn:9100"}
prometheus-adapter:
  prometheus: {port: 9100}
