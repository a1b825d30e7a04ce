//! What a pod that stops needs from Kubernetes: whether it comes back, how long it may take, and an event that says why it waits.

use std::ops::Range;
use std::time::Duration;

use jiff::Timestamp;
use kube::Error;
use kube::api::PostParams;
use kube::core::Request;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;

use super::{OwnSet, StatefulSet};
use crate::DiscoveryError;
use crate::kubernetes::client::in_time;
use crate::kubernetes::zones::{NOT_FOUND, get};
use crate::lenient::lenient;

/// The answers to an account that is gone, or has lost its role.
const REFUSED: [u16; 2] = [401, 403];

/// What happens to a pod that stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterStop {
    /// The pod is restarted.
    Returns,
    /// The set has fewer replicas now: the pod is gone for good, others stay.
    Removed,
    /// No pod of the set stays: it has no replicas, it or its namespace is deleted, or the nodes are being shut down.
    AllStop,
}

lenient! {
    /// A pod or a namespace.
    StoppingObject { metadata: StoppingMetadata, spec: StoppingSpec, status: StoppingStatus, }
    StoppingMetadata { uid: String, deletion_timestamp: Option<String>, deletion_grace_period_seconds: Option<u64>, }
    StoppingSpec { termination_grace_period_seconds: Option<u64>, }
    StoppingStatus { conditions: Vec<StoppingCondition>, }
    StoppingCondition { reason: String, }
}

impl OwnSet {
    /// Returns what becomes of this process's pod when it stops now.
    ///
    /// # Errors
    /// When the request to the API server fails.
    pub async fn after_stop(&self) -> Result<AfterStop, DiscoveryError> {
        // An uninstall removes the account and its role together with the set.
        let sets = format!("/apis/apps/v1/namespaces/{}/statefulsets", self.namespace);
        let Some(set) = self.get_if_visible::<StatefulSet>(&sets, &self.name).await? else {
            return Ok(AfterStop::AllStop);
        };
        let ordinals = set.list_ordinals();
        // The pods of a deleted namespace go first, and its other objects only afterwards.
        let namespace = self.get_if_visible::<StoppingObject>("/api/v1/namespaces", &self.namespace).await?;
        let is_deleted = set.metadata.deletion_timestamp.is_some()
            || namespace.is_some_and(|namespace| namespace.metadata.deletion_timestamp.is_some());
        let own = self.pod.rsplit_once('-').and_then(|(_, number)| number.parse().ok());
        Ok(if is_deleted || ordinals.is_empty() || self.are_nodes_gone(ordinals.clone()).await? {
            AfterStop::AllStop
        } else if own.is_some_and(|own| !ordinals.contains(&own)) {
            AfterStop::Removed
        } else {
            AfterStop::Returns
        })
    }

    /// Returns whether some pods of the set find no node, and all others are stopping. A wait would then serve nobody.
    async fn are_nodes_gone(&self, ordinals: Range<u32>) -> Result<bool, Error> {
        let mut has_unschedulable = false;
        for ordinal in ordinals {
            let name = format!("{}-{ordinal}", self.name);
            // A pod that is absent is about to be created.
            let Some(pod) = self.get_if_visible::<StoppingObject>(&self.pods_path(), &name).await? else {
                return Ok(false);
            };
            let is_unschedulable =
                pod.status.conditions.iter().any(|condition| condition.reason == "Unschedulable");
            if !is_unschedulable && pod.metadata.deletion_timestamp.is_none() {
                return Ok(false);
            }
            has_unschedulable |= is_unschedulable;
        }
        Ok(has_unschedulable)
    }

    /// Returns how long this process's pod may take to stop; `None` if the pod does not say.
    ///
    /// # Errors
    /// When the request to the API server fails.
    pub async fn grace_period(&self) -> Result<Option<Duration>, DiscoveryError> {
        let pod: StoppingObject = get(&self.client, &self.pods_path(), &self.pod).await?;
        let seconds =
            pod.metadata.deletion_grace_period_seconds.or(pod.spec.termination_grace_period_seconds);
        Ok(seconds.map(Duration::from_secs))
    }

    /// Writes an event that says why this process's pod does not stop yet.
    ///
    /// # Errors
    /// When the API server refuses, or does not answer.
    pub async fn report_wait(&self, message: &str) -> Result<(), DiscoveryError> {
        // `kubectl describe pod` finds events by the uid.
        let pod: StoppingObject = get(&self.client, &self.pods_path(), &self.pod).await?;
        let now = Timestamp::from(model::TimestampMs::now()).strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        let event = json!({
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"generateName": format!("{}.", self.pod), "namespace": self.namespace},
            "involvedObject": {"apiVersion": "v1", "kind": "Pod", "namespace": self.namespace, "name": self.pod, "uid": pod.metadata.uid},
            "type": "Warning",
            "reason": "WaitingToStop",
            "message": message,
            "source": {"component": "norn"},
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
        });
        let events = Request::new(format!("/api/v1/namespaces/{}/events", self.namespace));
        let request = events.create(&PostParams::default(), event.to_string().into_bytes())?;
        in_time(self.client.request::<IgnoredAny>(request)).await?;
        Ok(())
    }

    pub(super) fn pods_path(&self) -> String {
        format!("/api/v1/namespaces/{}/pods", self.namespace)
    }

    /// Returns an object; `None` if it is absent, or this account may not read it.
    pub(super) async fn get_if_visible<T: DeserializeOwned>(
        &self,
        path: &str,
        name: &str,
    ) -> Result<Option<T>, Error> {
        match get(&self.client, path, name).await {
            Err(Error::Api(status)) if status.code == NOT_FOUND || REFUSED.contains(&status.code) => Ok(None),
            response => response.map(Some),
        }
    }
}

#[cfg(test)]
mod tests {
    use ::tests::kube_api::KubeApi;
    use serde_json::Value;

    use super::super::tests::own_set;
    use super::*;

    fn set(spec: Value) -> Value {
        json!({"metadata": {"name": "db", "namespace": "default"}, "spec": spec})
    }

    #[tokio::test]
    async fn a_pod_returns_unless_its_set_shrank_or_ends() {
        let api = KubeApi::start().await.expect("a port");
        let deleted = json!({
            "metadata": {"name": "db", "namespace": "default", "deletionTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"replicas": 3},
        });
        for (object, pod, expected) in [
            (set(json!({"replicas": 3})), "db-2", AfterStop::Returns),
            (set(json!({"replicas": 3})), "db-3", AfterStop::Removed),
            (set(json!({"replicas": 3, "ordinals": {"start": 5}})), "db-7", AfterStop::Returns),
            (set(json!({"replicas": 3, "ordinals": {"start": 5}})), "db-4", AfterStop::Removed),
            (set(json!({"replicas": null})), "db-0", AfterStop::Returns),
            (set(json!({"replicas": 0})), "db-0", AfterStop::AllStop),
            (set(json!({"replicas": 3})), "unnumbered", AfterStop::Returns),
            (deleted, "db-0", AfterStop::AllStop),
        ] {
            api.put("statefulsets", object.clone());
            let reported = own_set(&api, pod).await.after_stop().await;
            assert_eq!(reported.expect("an answer"), expected, "{pod} of {object}");
        }
        api.delete("statefulsets", "default", "db");
        assert_eq!(
            own_set(&api, "db-0").await.after_stop().await.expect("an answer"),
            AfterStop::AllStop,
            "it is gone"
        );
        api.set_failing(true);
        assert!(own_set(&api, "db-0").await.after_stop().await.is_err(), "nobody knows");
    }

    #[tokio::test]
    async fn all_stop_with_their_namespace_their_nodes_or_their_rights() {
        let api = KubeApi::start().await.expect("a port");
        api.put("statefulsets", set(json!({"replicas": 3})));
        let own = own_set(&api, "db-2").await;
        let deleted = "2026-01-01T00:00:00Z";
        // Each pod runs (r), is deleted (d), or finds no node (u).
        for (pods, expected) in
            [("urd", AfterStop::Returns), ("udd", AfterStop::AllStop), ("ddd", AfterStop::Returns)]
        {
            for (number, state) in pods.chars().enumerate() {
                let metadata = json!({"name": format!("db-{number}"), "namespace": "default", "deletionTimestamp": (state == 'd').then_some(deleted)});
                let conditions =
                    [json!({"type": "PodScheduled", "reason": (state == 'u').then_some("Unschedulable")})];
                api.put("pods", json!({"metadata": metadata, "status": {"conditions": conditions}}));
            }
            assert_eq!(own.after_stop().await.expect("an answer"), expected, "{pods}");
        }
        api.put("namespaces", json!({"metadata": {"name": "default", "deletionTimestamp": deleted}}));
        assert_eq!(own.after_stop().await.expect("an answer"), AfterStop::AllStop);
        api.delete("namespaces", "", "default");
        api.forbid("statefulsets");
        assert_eq!(own.after_stop().await.expect("an answer"), AfterStop::AllStop);
    }

    #[tokio::test]
    async fn a_pod_knows_its_grace_period_and_says_why_it_waits() {
        let api = KubeApi::start().await.expect("a port");
        let own = own_set(&api, "db-2").await;
        for (of_deletion, seconds) in [(None, 3600), (Some(30), 30)] {
            let metadata = json!({"name": "db-2", "namespace": "default", "uid": "u", "deletionGracePeriodSeconds": of_deletion});
            api.put("pods", json!({"metadata": metadata, "spec": {"terminationGracePeriodSeconds": 3600}}));
            assert_eq!(own.grace_period().await.expect("an answer"), Some(Duration::from_secs(seconds)));
        }
        own.report_wait("for db-0").await.expect("an event");
        let event = &api.created()[0];
        assert_eq!((&event["message"], &event["involvedObject"]["uid"]), (&json!("for db-0"), &json!("u")));
    }
}
