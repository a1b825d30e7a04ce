//! Mimir's functions for links to Grafana's page Explore.

use model::encoding::{escape_query, unescape_query};

use super::{CallResult, FunctionArguments, json};

/// Returns the link to a range query. The arguments are Grafana's URL, the data source's id, the start, the end and the query.
pub(super) fn explore_url(args: &FunctionArguments<'_>) -> CallResult {
    let quoted = |index| json::write(args.value(index));
    let range = format!(r#"{{"from":{},"to":{}}}"#, quoted(2)?, quoted(3)?);
    let source = format!(r#"{{"type":"prometheus","uid":{}}}"#, quoted(1)?);
    let query = format!(
        r#"{{"datasource":{source},"expr":{},"instant":false,"range":true,"refId":"A"}}"#,
        quoted(4)?
    );
    let pane = format!(r#"{{"range":{range},"queries":[{query}]}}"#);
    Ok(format!("{}/explore?left={}", args.text(0), escape_query(&pane)).into())
}

/// Returns the expression in an alert's link to its rule.
pub(super) fn query_from_generator_url(args: &FunctionArguments<'_>) -> CallResult {
    let url = args.text(0).split('#').next().unwrap_or_default();
    let parameters = url.split_once('?').map_or("", |(_, parameters)| parameters);
    let escaped = parameters.split('&').find_map(|parameter| parameter.strip_prefix("g0.expr="));
    let query = unescape_query(escaped.ok_or("the URL has no parameter g0.expr")?)
        .map_err(|error| error.to_string())?;
    Ok(String::from_utf8_lossy(&query).into_owned().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::sample;
    use crate::{EscapeMode, TemplateSet, TemplateValue, ZonedTime};

    fn expand(text: &str) -> Result<String, String> {
        let data = TemplateValue::from(&sample::notification(""));
        let expanded =
            TemplateSet::with_defaults().expand("", text, EscapeMode::Text, &data, &ZonedTime::default());
        expanded.map_err(|error| error.to_string())
    }

    #[test]
    fn a_link_leads_to_the_query_of_an_alert() {
        let query = expand("{{ queryFromGeneratorURL (index .Alerts 0).GeneratorURL }}");
        assert_eq!(query.as_deref(), Ok("up == 0"));
        let error =
            expand(r#"{{ queryFromGeneratorURL "http://a/?b#g0.expr=up" }}"#).expect_err("it has no query");
        assert!(error.ends_with("the URL has no parameter g0.expr"), "{error}");

        let link = expand(r#"{{ grafanaExploreURL "https://g" "id" "now-1h" "now" `up{a="b"} > 0` }}"#);
        let pane = concat!(
            r#"{"range":{"from":"now-1h","to":"now"},"queries":[{"datasource":{"type":"prometheus","uid":"id"},"#,
            r#""expr":"up{a=\"b\"} \u003e 0","instant":false,"range":true,"refId":"A"}]}"#,
        );
        assert_eq!(link, Ok(format!("https://g/explore?left={}", escape_query(pane))));
    }
}
