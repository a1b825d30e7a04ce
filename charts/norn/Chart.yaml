apiVersion: v2
name: norn
description: A horizontally scalable, highly available time series database that speaks Prometheus
type: application
version: 0.10.0
appVersion: "0.10.0"
kubeVersion: ">=1.31.0-0"
keywords: [prometheus, metrics, monitoring, promql]
