//! Finds Grafana's dashboards and their queries in the files in which people keep them: exports, responses of Grafana's API, its own
//! resources and those of its operator, and ConfigMaps.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Context as _;
use serde_json::Value;

use super::queries::Variables;

/// What a dashboard or a library panel asks.
#[derive(Debug, Default)]
pub(super) struct Dashboard {
    pub(super) title: String,
    /// Each expression, after where it is.
    pub(super) queries: Vec<(String, String)>,
    /// The values that were saved with it.
    pub(super) saved: Variables,
    /// The names of the library panels that it only refers to, by their uids.
    pub(super) library_panels: BTreeMap<String, String>,
    /// The uids of its parts that have queries, which may be such panels.
    pub(super) defined_uids: Vec<String>,
}

/// Returns a file itself, or all files below a directory. Hidden ones are left out: a mounted ConfigMap has its copies there.
pub(crate) fn list_files(path: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    // Links may form a circle.
    let mut visited = BTreeSet::new();
    let mut open = vec![path.to_owned()];
    while let Some(path) = open.pop() {
        if !path.is_dir() {
            files.push(path);
        } else if visited.insert(path.canonicalize()?) {
            for entry in fs::read_dir(path)? {
                let entry = entry?;
                open.extend((!entry.file_name().as_encoded_bytes().starts_with(b".")).then(|| entry.path()));
            }
        }
    }
    files.sort();
    Ok(files)
}

pub(super) fn has_known_extension(file: &Path) -> bool {
    file.extension()
        .is_some_and(|own| ["json", "yaml", "yml"].iter().any(|known| own.eq_ignore_ascii_case(known)))
}

/// Returns at least one dashboard. Whatever else the file has is returned as one without queries, so that it is reported.
pub(super) fn parse_file(text: &str) -> anyhow::Result<Vec<Dashboard>> {
    let documents: Vec<Value> = match serde_json::from_str(text) {
        Ok(document) => vec![document],
        Err(error) if text.trim_start().starts_with('{') => return Err(error.into()),
        Err(_) => config::read_yaml_documents(text)?,
    };
    let mut found = Vec::new();
    documents.iter().try_for_each(|document| unpack(document, &mut found))?;
    if found.is_empty() {
        found.push(Dashboard::default());
    }
    Ok(found)
}

fn unpack(value: &Value, found: &mut Vec<Dashboard>) -> anyhow::Result<()> {
    if let Some(items) = value.as_array().or(value["items"].as_array()) {
        return items.iter().try_for_each(|item| unpack(item, found));
    }
    if value["kind"] == "ConfigMap" {
        for (key, text) in ["data", "binaryData"].iter().filter_map(|part| value[part].as_object()).flatten()
        {
            match text.as_str().filter(|text| text.trim_start().starts_with('{')) {
                Some(text) => {
                    found.push(Dashboard::read(&serde_json::from_str(text).with_context(|| key.clone())?))
                }
                None => found.push(Dashboard { title: key.clone(), ..Dashboard::default() }),
            }
        }
    } else if let Some(text) = value["spec"]["json"].as_str() {
        found.push(Dashboard::read(&serde_json::from_str(text).context("spec.json")?));
    } else {
        found.push(Dashboard::read(value));
    }
    Ok(())
}

impl Dashboard {
    fn read(file: &Value) -> Self {
        let content = ["dashboard", "spec", "result"].iter().find_map(|key| file.get(key)).unwrap_or(file);
        let resource = file["metadata"]["name"].as_str();
        let title = content["title"].as_str().or(content["name"].as_str()).or(resource).unwrap_or_default();
        let mut dashboard = Self { title: title.to_owned(), ..Self::default() };
        let variables = content["templating"]["list"].as_array().or(content["variables"].as_array());
        for variable in variables.into_iter().flatten() {
            let variable = variable.get("spec").unwrap_or(variable);
            let current = &variable["current"]["value"];
            if let (Some(name), Some(value)) =
                (variable["name"].as_str(), current.as_str().or(current[0].as_str()))
            {
                // An interval that is set to "auto" names another variable.
                let value = if value.starts_with("$__auto") { "5m" } else { value };
                dashboard.saved.insert(name.to_owned(), value.to_owned());
            }
        }
        dashboard.collect(content, "");
        if !dashboard.queries.is_empty() {
            dashboard.defined_uids.extend(resource.map(str::to_owned));
        }
        dashboard
    }

    /// Finds each `expr` with the nearest title above it. Panels nest differently in each version of Grafana.
    fn collect(&mut self, value: &Value, panel: &str) {
        value.as_array().into_iter().flatten().for_each(|item| self.collect(item, panel));
        let is_hidden = value["hide"] == true || value["hidden"] == true;
        let reads_logs = value["datasource"]["type"] == "loki" || value["group"] == "loki";
        let Some(members) = value.as_object().filter(|_| !is_hidden && !reads_logs) else { return };
        let panel = value["title"].as_str().unwrap_or(panel);
        let count_before = self.queries.len();
        if let Some(text) = value["expr"].as_str().filter(|text| !text.trim().is_empty()) {
            self.queries.push((format!("{} / {panel}", self.title), text.to_owned()));
        }
        members.values().for_each(|member| self.collect(member, panel));
        let library = &value["libraryPanel"];
        if self.queries.len() > count_before {
            self.defined_uids.extend(value["uid"].as_str().map(str::to_owned));
        } else if let Some(uid) = library["uid"].as_str() {
            self.library_panels.insert(uid.to_owned(), library["name"].as_str().unwrap_or(uid).to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_form_of_a_dashboard_gives_its_visible_queries_and_its_variables() {
        let variable = json!({"name": "window", "current": {"value": "$__auto_interval_window"}});
        let classic = json!({
            "title": "Shop",
            "templating": {"list": [variable]},
            "panels": [
                {"title": "Row", "panels": [{"title": "Orders", "targets": [{"expr": "a"}, {"expr": "b", "hide": true}]}]},
                {"title": "Logs", "datasource": {"type": "loki"}, "targets": [{"expr": "{c=\"d\"}"}]},
            ],
        });
        let panel = json!({"spec": {"title": "Orders", "queries": [{"spec": {"expr": "a"}}, {"hidden": true, "expr": "b"}]}});
        for text in [
            classic.to_string(),
            json!({"dashboard": classic}).to_string(),
            json!({"items": [{"kind": "Dashboard", "spec": classic}]}).to_string(),
            json!({"spec": {"title": "Shop", "variables": [{"spec": variable}], "elements": {"p": panel}}})
                .to_string(),
            format!("kind: GrafanaDashboard\nspec:\n  json: >\n    {classic}\n"),
            format!(
                "kind: Service\n---\napiVersion: v1\nkind: ConfigMap\ndata:\n  shop.json: |\n    {classic}\n"
            ),
        ] {
            let dashboard = parse_file(&text).unwrap().pop().unwrap();
            assert_eq!(dashboard.queries, [("Shop / Orders".to_owned(), "a".to_owned())], "{text}");
            assert_eq!(dashboard.saved["window"], "5m", "{text}");
        }
    }
}
