# The values-eks.yaml of the chart norn, which explains them.
norn:
  serviceAccount:
    annotations: {}
  ingester:
    zoneSpread: DoNotSchedule
    minZones: 3
    onePerNode: true
    persistentVolume:
      storageClass: gp3
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms:
            - matchExpressions:
                - {key: eks.amazonaws.com/capacityType, operator: NotIn, values: [SPOT]}
                - {key: karpenter.sh/capacity-type, operator: NotIn, values: [spot]}
  gateway:
    storageClass: gp3
  compactor:
    storageClass: gp3
  standalone:
    persistentVolume:
      storageClass: gp3
  minio:
    storageClass: gp3
  ingress:
    annotations:
      alb.ingress.kubernetes.io/healthcheck-path: /-/ready
      alb.ingress.kubernetes.io/target-type: ip
