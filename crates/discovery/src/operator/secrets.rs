//! The secrets and config maps that resources name, read when they are needed.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::Api;
use model::InsertAll as _;
use serde_json::Value;

use crate::kubernetes::{KubernetesCluster, in_time, reason};

/// Kind of object that contains a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TextStore {
    Secret,
    ConfigMap,
}

/// A resource's reference to a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TextRef<'a> {
    pub(super) store: TextStore,
    pub(super) name: &'a str,
    pub(super) key: &'a str,
}

type Read = Result<BTreeMap<String, String>, String>;

/// Secrets and config maps already read, by kind, namespace and name.
#[derive(Default)]
pub(super) struct ReadSecrets(BTreeMap<(TextStore, String, String), Read>);

/// Reads a value as a reference: `{name, key}` is one to a secret, `{secret: ...}` and `{configMap: ...}` say which.
pub(super) fn reference(value: &Value) -> Option<TextRef<'_>> {
    let object = value.as_object()?;
    match (object.get("secret"), object.get("configMap")) {
        (Some(secret), _) => return reference(secret),
        (None, Some(map)) => {
            return reference(map).map(|found| TextRef { store: TextStore::ConfigMap, ..found });
        }
        (None, None) => {}
    }
    let is_selector = object.keys().all(|key| matches!(key.as_str(), "name" | "key" | "optional"));
    let name = object.get("name")?.as_str()?;
    let key = object.get("key")?.as_str()?;
    (is_selector && !name.is_empty()).then_some(TextRef { store: TextStore::Secret, name, key })
}

impl ReadSecrets {
    /// Forgets everything, so that it is read again.
    pub(super) fn forget(&mut self) {
        self.0.clear();
    }

    /// Reads all that a specification names.
    pub(super) async fn read(&mut self, cluster: &KubernetesCluster, namespace: &str, spec: &Value) {
        let mut wanted = Vec::new();
        collect(spec, &mut wanted);
        for (store, name) in wanted {
            if let Entry::Vacant(entry) = self.0.entry((store, namespace.to_owned(), name)) {
                let read = read(cluster, entry.key()).await;
                entry.insert(read);
            }
        }
    }

    /// Returns a text that was read.
    ///
    /// # Errors
    /// With the reason why it is not there.
    pub(super) fn get(&self, namespace: &str, wanted: &TextRef<'_>) -> Result<&str, String> {
        let key = (wanted.store, namespace.to_owned(), wanted.name.to_owned());
        let texts = self.0.get(&key).ok_or("not read")?.as_ref().map_err(Clone::clone)?;
        let text = texts.get(wanted.key).map(String::as_str);
        text.ok_or_else(|| format!("key {:?} in {:?} {:?} not found", wanted.key, wanted.store, wanted.name))
    }
}

fn collect(value: &Value, wanted: &mut Vec<(TextStore, String)>) {
    if let Some(found) = reference(value) {
        wanted.push((found.store, found.name.to_owned()));
        return;
    }
    match value {
        Value::Array(items) => items.iter().for_each(|item| collect(item, wanted)),
        Value::Object(entries) => entries.values().for_each(|value| collect(value, wanted)),
        _ => {}
    }
}

async fn read(cluster: &KubernetesCluster, (store, namespace, name): &(TextStore, String, String)) -> Read {
    let client = cluster.client.clone();
    match store {
        TextStore::Secret => {
            let secret = in_time(Api::<Secret>::namespaced(client, namespace).get(name)).await;
            let data = secret.map_err(|error| format!("secret {name:?}: {}", reason(&error)))?.data;
            let text =
                |(key, bytes): (String, ByteString)| (key, String::from_utf8_lossy(&bytes.0).into_owned());
            Ok(data.unwrap_or_default().into_iter().map(text).insert_all())
        }
        TextStore::ConfigMap => {
            let map = in_time(Api::<ConfigMap>::namespaced(client, namespace).get(name)).await;
            let map = map.map_err(|error| format!("config map {name:?}: {}", reason(&error)))?;
            Ok(map.data.unwrap_or_default())
        }
    }
}
