apiVersion: v2
name: norn-stack
description: Norn with exporters, rules and Grafana dashboards for Kubernetes
type: application
version: 0.10.0
appVersion: "0.10.0"
kubeVersion: ">=1.31.0-0"
keywords: [prometheus, metrics, monitoring, grafana, kube-prometheus]
dependencies:
  - name: norn
    version: 0.10.0
    repository: file://../norn
  - name: kube-prometheus-stack
    version: 88.5.3
    repository: https://prometheus-community.github.io/helm-charts
  - name: prometheus-adapter
    version: 5.3.0
    repository: https://prometheus-community.github.io/helm-charts
    condition: prometheus-adapter.enabled
