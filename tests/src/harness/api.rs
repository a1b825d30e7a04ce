//! The Prometheus HTTP API as a client sees it.

use std::collections::BTreeMap;
use std::time::Instant;

use model::encoding::escape_query;
use serde_json::Value;

use crate::harness::wait::{HUNG, PAUSE};

/// A sample of a result: seconds as text would lose nothing, milliseconds lose nothing either.
pub type ResultSample = (i64, f64);
/// A series of a result.
pub type ResultLabels = BTreeMap<String, String>;

/// A client of one server.
#[derive(Clone)]
pub struct ApiClient {
    base: String,
    client: reqwest::Client,
    retries_elections: bool,
}

impl ApiClient {
    /// Makes one for `host:port`.
    pub fn new(address: &str) -> Self {
        Self::over(&format!("http://{address}"), reqwest::Client::new())
    }

    /// Makes one by a URL, for a client of its own.
    pub fn over(url: &str, client: reqwest::Client) -> Self {
        Self { base: url.to_owned(), client, retries_elections: false }
    }

    /// Makes [`ApiClient::data`] ask again while a group has no leader. Only for tests whose faults cause that.
    pub fn retrying_elections(self) -> Self {
        Self { retries_elections: true, ..self }
    }

    /// Returns the URL that its paths follow.
    pub fn url(&self) -> &str {
        &self.base
    }

    /// Returns the server's address as `host:port`.
    pub fn address(&self) -> &str {
        self.base.trim_start_matches("http://")
    }

    /// Returns whether the server says that it is ready.
    pub async fn ready(&self) -> Result<(), String> {
        let (status, text) = self.get("/-/ready").await?;
        if status == 200 { Ok(()) } else { Err(text) }
    }

    /// Returns status and body of a path with its query.
    pub async fn get(&self, path: &str) -> Result<(u16, String), String> {
        let response = self.client.get(format!("{}{path}", self.base)).send().await;
        let response = response.map_err(|error| format!("{path}: {error:?}"))?;
        let status = response.status().as_u16();
        let text = response.text().await.map_err(|error| format!("{path}: {error:?}"))?;
        Ok((status, text))
    }

    /// Returns status and body of a path with parameters.
    pub async fn ask(&self, path: &str, parameters: &[(&str, &str)]) -> Result<(u16, String), String> {
        let pairs: Vec<String> =
            parameters.iter().map(|(name, value)| format!("{name}={}", escape_query(value))).collect();
        self.get(&format!("{path}?{}", pairs.join("&"))).await
    }

    /// Returns status and body of a path with parameters that may be longer than a URL.
    pub async fn post(&self, path: &str, parameters: &[(&str, &str)]) -> Result<(u16, String), String> {
        let pairs: Vec<String> =
            parameters.iter().map(|(name, value)| format!("{name}={}", escape_query(value))).collect();
        let request = self.client.post(format!("{}{path}", self.base)).body(pairs.join("&"));
        let request = request.header("Content-Type", "application/x-www-form-urlencoded");
        let response = request.send().await.map_err(|error| format!("{path}: {error:?}"))?;
        let status = response.status().as_u16();
        Ok((status, response.text().await.map_err(|error| format!("{path}: {error:?}"))?))
    }

    /// Returns status and body of a path to which JSON is posted.
    pub async fn post_json(&self, path: &str, body: &Value) -> Result<(u16, String), String> {
        let request = self.client.post(format!("{}{path}", self.base)).body(body.to_string());
        let response = request.header("Content-Type", "application/json").send().await;
        let response = response.map_err(|error| format!("{path}: {error:?}"))?;
        let status = response.status().as_u16();
        Ok((status, response.text().await.map_err(|error| format!("{path}: {error:?}"))?))
    }

    /// Deletes what a path names, and returns the status.
    pub async fn delete(&self, path: &str) -> Result<u16, String> {
        let response = self.client.delete(format!("{}{path}", self.base)).send().await;
        Ok(response.map_err(|error| format!("{path}: {error:?}"))?.status().as_u16())
    }

    /// Returns the JSON of a path whatever its status is.
    pub async fn json(&self, path: &str) -> Result<Value, String> {
        let (status, text) = self.get(path).await?;
        serde_json::from_str(&text).map_err(|error| format!("{path}: {status} {error}: {text}"))
    }

    /// Returns a whole number without labels from the process's own metrics.
    pub async fn own_metric(&self, name: &str) -> u64 {
        let (_, metrics) = self.get("/metrics").await.expect("it answers");
        let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.expect("it is there").parse().expect("a number")
    }

    /// Returns the `data` of an API path. A response that failed or has a warning is the error.
    pub async fn data(&self, path: &str, parameters: &[(&str, &str)]) -> Result<Value, String> {
        let began = Instant::now();
        loop {
            match self.data_at_once(path, parameters).await {
                Err(reason)
                    if self.retries_elections && is_during_election(&reason) && began.elapsed() < HUNG =>
                {
                    tokio::time::sleep(PAUSE).await;
                }
                response => return response,
            }
        }
    }

    async fn data_at_once(&self, path: &str, parameters: &[(&str, &str)]) -> Result<Value, String> {
        let (status, text) = self.ask(path, parameters).await?;
        let mut json: Value =
            serde_json::from_str(&text).map_err(|error| format!("{status} {error}: {text}"))?;
        if status != 200 || json["status"] != "success" {
            return Err(format!("{status} {text}"));
        }
        if json.get("warnings").is_some() {
            return Err(format!("warnings: {}", json["warnings"]));
        }
        Ok(json["data"].take())
    }

    /// Evaluates a query at an instant, `None` for now, and returns the vector.
    pub async fn instant(
        &self,
        query: &str,
        time_ms: Option<i64>,
    ) -> Result<Vec<(ResultLabels, f64)>, String> {
        let time = time_ms.map(seconds);
        let mut parameters = vec![("query", query)];
        parameters.extend(time.as_deref().map(|time| ("time", time)));
        let data = self.data("/api/v1/query", &parameters).await?;
        let vector = data["result"].as_array().ok_or("no result")?;
        Ok(vector.iter().map(|series| (labels(&series["metric"]), sample(&series["value"]).1)).collect())
    }

    /// Evaluates a range selector at an instant and returns all its raw samples.
    pub async fn raw(
        &self,
        selector: &str,
        time_ms: i64,
    ) -> Result<Vec<(ResultLabels, Vec<ResultSample>)>, String> {
        let data = self.data("/api/v1/query", &[("query", selector), ("time", &seconds(time_ms))]).await?;
        matrix(&data)
    }

    /// Evaluates a query over a range.
    pub async fn range(
        &self,
        query: &str,
        start_ms: i64,
        end_ms: i64,
        step_ms: i64,
    ) -> Result<Vec<(ResultLabels, Vec<ResultSample>)>, String> {
        let start = seconds(start_ms);
        let end = seconds(end_ms);
        let step = seconds(step_ms);
        let parameters = [("query", query), ("start", &*start), ("end", &*end), ("step", &*step)];
        let data = self.data("/api/v1/query_range", &parameters).await?;
        matrix(&data)
    }
}

/// After an outage, shards may answer before the querier has joined again.
fn is_during_election(reason: &str) -> bool {
    reason.contains("has no leader") || reason.contains("cannot follow the control group")
}

fn matrix(data: &Value) -> Result<Vec<(ResultLabels, Vec<ResultSample>)>, String> {
    let series = data["result"].as_array().ok_or_else(|| format!("no result in {data}"))?;
    let one = |series: &Value| {
        let values = series["values"].as_array().ok_or_else(|| format!("no values in {series}"))?;
        Ok((labels(&series["metric"]), values.iter().map(sample).collect()))
    };
    series.iter().map(one).collect()
}

fn labels(metric: &Value) -> ResultLabels {
    let pairs = metric.as_object().expect("metric is an object");
    pairs
        .iter()
        .map(|(name, value)| (name.clone(), value.as_str().expect("a label's value is text").to_owned()))
        .collect()
}

fn sample(pair: &Value) -> ResultSample {
    let time = pair[0].as_f64().expect("time is a number");
    let value = pair[1].as_str().expect("a value is text");
    ((time * 1000.0).round() as i64, value.parse().expect("a value is a number"))
}

fn seconds(ms: i64) -> String {
    format!("{}.{:03}", ms / 1000, ms % 1000)
}
