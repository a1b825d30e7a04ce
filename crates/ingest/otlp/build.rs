//! Compiles the .proto file, with what serde needs to read the same messages as JSON.

/// Fields that JSON does not store as plain values: the end of each path, and its reader function in `src/json.rs`.
const READERS: [(&str, &str); 26] = [
    ("value.int_value", "number"),
    ("value.double_value", "float"),
    ("value.bytes_value", "base64"),
    ("value.as_int", "number"),
    ("value.as_double", "float"),
    ("time_unix_nano", "number"),
    ("start_time_unix_nano", "number"),
    ("count", "number"),
    ("zero_count", "number"),
    ("zero_threshold", "float"),
    ("bucket_counts", "numbers"),
    ("explicit_bounds", "numbers"),
    ("ValueAtQuantile.quantile", "float"),
    ("ValueAtQuantile.value", "float"),
    ("SummaryDataPoint.sum", "float"),
    ("HistogramDataPoint.sum", "optional_float"),
    ("ExponentialHistogramDataPoint.sum", "optional_float"),
    ("min", "optional_float"),
    ("max", "optional_float"),
    ("scale", "number"),
    ("offset", "number"),
    ("flags", "number"),
    ("Exemplar.span_id", "hex"),
    ("Exemplar.trace_id", "hex"),
    ("aggregation_temporality", "temporality"),
    ("rejected_data_points", "number"),
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let set = protox::compile(["proto/metrics.proto"], ["proto"])?;
    let mut builder = tonic_prost_build::configure()
        .build_server(false)
        .type_attribute(".", "#[derive(serde::Deserialize)]")
        .type_attribute(".", "#[serde(rename_all = \"camelCase\")]")
        .message_attribute(".", "#[serde(default)]");
    for oneof in ["Metric.data", "AnyValue.value", "NumberDataPoint.value", "Exemplar.value"] {
        builder = builder.field_attribute(oneof, "#[serde(flatten)]");
    }
    for (path, reader) in READERS {
        builder =
            builder.field_attribute(path, format!("#[serde(deserialize_with = \"crate::json::{reader}\")]"));
    }
    builder.compile_fds(set)?;
    Ok(())
}
