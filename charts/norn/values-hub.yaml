# Two queriers that store nothing and answer for otherClusters.clusters: docs/kubernetes/fleet.md.
mode: hub
