//! What an ingester asks of Kubernetes: to replace outdated pods, and to stop sending clients to unreachable pods.

pub(crate) mod broken_peers;
pub(crate) mod outdated_pod;
pub(crate) mod pod_watch;
