# One pod that scrapes its cluster and sends all samples to prometheusConfig.remote_write: docs/kubernetes/fleet.md.
mode: spoke
standalone:
  resources:
    requests: {cpu: 100m}
    limits: {memory: 1Gi}
memoryRequests:
  fallback: {standalone: 256Mi}
