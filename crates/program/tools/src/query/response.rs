//! A server's response to a query.

use anyhow::{Context as _, bail};
use model::{LabelSet, TimestampMs};
use serde_json::Value;

/// A series of a result.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ResultSeries {
    pub(super) labels: LabelSet,
    /// Times in ms, and values as the server wrote them.
    pub(super) samples: Vec<(TimestampMs, String)>,
}

/// Result of a query with its warnings.
#[derive(Debug)]
pub(super) struct QueryResponse {
    /// The data as it was received.
    pub(super) data: Value,
    pub(super) series: Vec<ResultSeries>,
    /// Warnings and infos.
    pub(super) notices: Vec<String>,
}

impl QueryResponse {
    /// Reads a response; scalars and texts are series without labels.
    pub(super) fn read(body: &[u8]) -> anyhow::Result<Self> {
        let mut envelope: Value = serde_json::from_slice(body).context("the response is not JSON")?;
        let notices = ["warnings", "infos"].iter().filter_map(|kind| envelope[kind].as_array()).flatten();
        let notices = notices.filter_map(Value::as_str).map(str::to_owned).collect();
        let data = envelope["data"].take();
        let result = &data["result"];
        let series = match (data["resultType"].as_str(), result.as_array()) {
            (Some("scalar" | "string"), Some(_)) => {
                vec![ResultSeries { labels: LabelSet::default(), samples: vec![sample(result)?] }]
            }
            (Some("vector" | "matrix"), Some(all)) => all.iter().map(series).collect::<Result<_, _>>()?,
            _ => bail!("the response is not a query result"),
        };
        Ok(Self { data, series, notices })
    }
}

fn series(value: &Value) -> anyhow::Result<ResultSeries> {
    let labels = value["metric"].as_object().into_iter().flatten();
    let labels = labels.map(|(name, value)| (name.as_str(), value.as_str().unwrap_or_default()));
    let several = ["values", "histograms"].iter().filter_map(|key| value[key].as_array()).flatten();
    let one = ["value", "histogram"].iter().map(|key| &value[key]).filter(|value| value.is_array());
    let mut samples = several.chain(one).map(sample).collect::<Result<Vec<_>, _>>()?;
    // The floats and histograms of one series arrive separately.
    samples.sort_by_key(|(time_ms, _)| *time_ms);
    Ok(ResultSeries { labels: LabelSet::from_pairs(labels), samples })
}

fn sample(value: &Value) -> anyhow::Result<(TimestampMs, String)> {
    let seconds = value[0].as_f64().context("a sample without a time")?;
    let text = match &value[1] {
        Value::String(text) => text.clone(),
        Value::Object(histogram) => {
            let part = |name| histogram.get(name).and_then(Value::as_str).unwrap_or("?");
            format!("{{count:{}, sum:{}}}", part("count"), part("sum"))
        }
        _ => bail!("a sample without a value"),
    };
    Ok((TimestampMs((seconds * 1000.0).round() as i64), text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(data: &str) -> anyhow::Result<Vec<ResultSeries>> {
        QueryResponse::read(format!(r#"{{"status":"success","data":{data}}}"#).as_bytes())
            .map(|response| response.series)
    }

    #[test]
    fn all_kinds_of_results_are_read() {
        let scalar = read(r#"{"resultType":"scalar","result":[1.5,"2"]}"#).expect("a scalar");
        assert_eq!(scalar[0].samples, [(TimestampMs(1500), "2".to_owned())]);
        let vector = r#"{"resultType":"vector","result":[{"metric":{"__name__":"up"},"value":[1,"+Inf"]}]}"#;
        let vector = read(vector).expect("a vector");
        assert_eq!((vector[0].labels.to_string(), &*vector[0].samples[0].1), ("up".to_owned(), "+Inf"));
        let matrix = r#"{"resultType":"matrix","result":[{"metric":{},"values":[[1,"1"],[3,"3"]],
            "histograms":[[2,{"count":"4","sum":"5"}]]}]}"#;
        let times: Vec<i64> =
            read(matrix).expect("a matrix")[0].samples.iter().map(|sample| sample.0.0).collect();
        assert_eq!(times, [1000, 2000, 3000]);
        assert!(read("[]").is_err());
    }
}
