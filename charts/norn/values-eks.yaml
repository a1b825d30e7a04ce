# Norn on EKS with nodes in three zones: docs/kubernetes/eks.md. A new cluster has no class gp3: add --set storageClass.create=true.
serviceAccount:
  annotations: {}
    # With IAM roles for service accounts (IRSA). EKS Pod Identity needs no annotation: associate the role with the account "norn".
    # eks.amazonaws.com/role-arn: arn:aws:iam::111122223333:role/norn
ingester:
  zoneSpread: DoNotSchedule
  minZones: 3
  onePerNode: true
  persistentVolume:
    storageClass: gp3
  # Replicas take longer to move than a spot instance gives.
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
    # By default an ALB expects 200 from /, which redirects, and needs a NodePort.
    alb.ingress.kubernetes.io/healthcheck-path: /-/ready
    alb.ingress.kubernetes.io/target-type: ip
