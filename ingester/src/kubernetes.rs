//! What an ingester asks of Kubernetes: to replace its outdated pod, and to stop sending clients to unreachable pods.

pub(crate) mod outdated_pod;
pub(crate) mod pod_watch;
