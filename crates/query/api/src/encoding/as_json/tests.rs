//! The bytes of the forms that need more than a plain derive.

use std::collections::BTreeMap;

use super::*;
use crate::sources::{ActiveAlert, IngesterHealth, MemberStatus, RaftStatus, ReplicaStatus, RuleKind};

fn to_json(value: &impl Serialize) -> String {
    let mut json = JsonWriter::default();
    json.serialize(value);
    String::from_utf8(json.finish()).expect("JSON is UTF-8")
}

#[test]
fn values_of_alerts_are_written_as_go_writes_them() {
    for (value, text) in [
        (5.0, "5e+00"),
        (1_234_567.5, "1.2345675e+06"),
        (0.0, "0e+00"),
        (-0.00001, "-1e-05"),
        (1e300, "1e+300"),
        (f64::NAN, "NaN"),
        (f64::NEG_INFINITY, "-Inf"),
    ] {
        assert_eq!(format_exponential(value), text);
    }
}

#[test]
fn times_keep_their_digits() {
    #[derive(Serialize)]
    struct Times(
        #[serde(serialize_with = "timestamp")] TimestampMs,
        #[serde(serialize_with = "span")] i64,
        #[serde(serialize_with = "rfc3339")] Option<TimestampMs>,
    );
    assert_eq!(
        to_json(&Times(TimestampMs(i64::MIN), 1500, None)),
        r#"[-9223372036854775.808,1.500,"0001-01-01T00:00:00Z"]"#
    );
}

#[test]
fn a_member_shows_its_release_and_health_once_they_are_known() {
    let start = r#"{"node":0,"name":"","role":"","zone":"","live":false,"draining":false,"grpcAddress":"","httpAddress":"""#;
    assert_eq!(to_json(&MemberStatus::default()), [start, "}"].concat());
    let round_trips = [("a".to_owned(), Some(Duration::from_secs(2))), ("b".to_owned(), None)].into();
    let member = MemberStatus {
        software: Some(("0.4.0".to_owned(), 5)),
        health: Some(IngesterHealth { round_trips, ..IngesterHealth::default() }),
        ..MemberStatus::default()
    };
    let expected = [
        start,
        r#","release":"0.4.0","level":5,"health":{"fsyncSeconds":0,"#,
        r#""peers":[{"name":"a","roundTripSeconds":2},{"name":"b"}],"problems":[]}}"#,
    ];
    assert_eq!(to_json(&member), expected.concat());
}

#[test]
fn a_replica_shows_its_raft_state_if_it_answered() {
    let start = r#"{"node":0,"name":"","live":false,"leaving":false"#;
    assert_eq!(to_json(&ReplicaStatus::default()), [start, "}"].concat());
    let replica = ReplicaStatus { raft: Some(RaftStatus::default()), ..ReplicaStatus::default() };
    let raft = r#","state":"","term":0,"leader":0,"lastLogIndex":0,"appliedIndex":0,"series":0,"samples":0}"#;
    assert_eq!(to_json(&replica), [start, raft].concat());
}

#[test]
fn rules_and_alerts_have_the_keys_of_prometheus() {
    assert_eq!(to_json(&RuleKind::Recording), r#"{"type":"recording"}"#);
    let alert = ActiveAlert {
        labels: LabelSet::from_pairs([("a", "b")]),
        annotations: BTreeMap::new(),
        state: "firing",
        active_at_ms: TimestampMs(1500),
        kept_since_ms: None,
        hold: None,
        value: 5.0,
    };
    let kind = RuleKind::Alerting {
        state: "firing".to_owned(),
        for_seconds: 60.0,
        keep_firing_for_seconds: f64::NAN,
        annotations: BTreeMap::new(),
        alerts: None,
    };
    let expected = r#"{"type":"alerting","state":"firing","duration":60,"keepFiringFor":0,"annotations":{}}"#;
    assert_eq!(to_json(&kind), expected);
    let expected = r#"{"labels":{"a":"b"},"annotations":{},"state":"firing","activeAt":"1970-01-01T00:00:01.5Z","value":"5e+00"}"#;
    assert_eq!(to_json(&alert), expected);
}
