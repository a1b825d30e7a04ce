//! What the engine asks of the data: the newest sample where one is enough, all of them elsewhere.

use std::future::ready;
use std::sync::{Arc, Mutex};

use model::TimestampMs;
use promql::{Engine, EngineConfig, QueryOptions};
use storage::{SeriesSet, WantedSamples};

use crate::data::responding;

/// Returns what the selectors of a query want, in order; at one time, or at two.
async fn wanted(query: &str, steps: i64) -> Vec<WantedSamples> {
    let requested = Arc::new(Mutex::new(Vec::new()));
    let data = {
        let requested = Arc::clone(&requested);
        responding(move |request| {
            requested.lock().expect("no panic holds it").push(request.wanted);
            ready(Ok(SeriesSet::default()))
        })
    };
    let engine = Engine::new(EngineConfig::default());
    let options = QueryOptions::default();
    let result = match steps {
        1 => engine.instant(data, query, TimestampMs(0), &options).await,
        _ => engine.range(data, query, TimestampMs(0), TimestampMs((steps - 1) * 1000), 1000, &options).await,
    };
    result.expect("nothing is selected");
    let requested = requested.lock().expect("no panic holds it");
    requested.clone()
}

#[tokio::test]
async fn one_step_of_an_instant_selector_wants_the_newest_sample() {
    assert_eq!(wanted("m", 1).await, [WantedSamples::Newest]);
    assert_eq!(wanted("sum(m) + timestamp(m)", 1).await, [WantedSamples::Newest]);
    assert_eq!(wanted("m", 3).await, [WantedSamples::All]);
    assert_eq!(wanted("rate(m[5m])", 1).await, [WantedSamples::All]);
    assert_eq!(wanted("m + last_over_time(m[5m])", 1).await, [WantedSamples::Newest, WantedSamples::All]);
    assert_eq!(wanted("max_over_time(m[5m:1m])", 1).await, [WantedSamples::All]);
}
