# One pod that answers for a dead cluster from its bucket, and writes nothing to it: docs/operations/read-a-dead-cluster.md.
# Give it the objectStore of that cluster. Its volume goes with the pod, so each new pod starts from the bucket.
mode: readonly
otherClusters:
  served: true
