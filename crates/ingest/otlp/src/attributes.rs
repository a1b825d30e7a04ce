//! Values of attributes as text.

use std::borrow::Cow;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Map, Number, Value as Json};

use crate::wire::any_value::Value;
use crate::wire::{AnyValue, KeyValue};

/// Whole floats up to here are shown in JSON without a point.
const WHOLE_MAX: f64 = 1e15;

/// Returns an attribute's value as a label value: text as it is, lists and maps as JSON.
pub(crate) fn text(value: Option<&AnyValue>) -> Cow<'_, str> {
    match value.and_then(|value| value.value.as_ref()) {
        None => Cow::Borrowed(""),
        Some(Value::StringValue(text)) => Cow::Borrowed(text),
        Some(Value::BoolValue(is_true)) => Cow::Owned(is_true.to_string()),
        Some(Value::IntValue(number)) => Cow::Owned(number.to_string()),
        Some(Value::DoubleValue(number)) => Cow::Owned(float(*number)),
        Some(Value::BytesValue(bytes)) => Cow::Owned(BASE64_STANDARD.encode(bytes)),
        Some(Value::ArrayValue(_) | Value::KvlistValue(_)) => Cow::Owned(json(value).to_string()),
    }
}

/// Returns the value of an attribute, if it is there.
pub(crate) fn find<'a>(attributes: &'a [KeyValue], key: &str) -> Option<Cow<'a, str>> {
    let found = attributes.iter().find(|attribute| attribute.key == key)?;
    Some(text(found.value.as_ref()))
}

/// Prints a float as JSON does: with an exponent only where it is very small or large.
fn float(number: f64) -> String {
    let size = number.abs();
    if size != 0.0 && number.is_finite() && !(1e-6..1e21).contains(&size) {
        let text = format!("{number:e}");
        return if size >= 1.0 { text.replace('e', "e+") } else { text };
    }
    model::float::format_plain(number)
}

fn json(value: Option<&AnyValue>) -> Json {
    match value.and_then(|value| value.value.as_ref()) {
        None => Json::Null,
        Some(Value::StringValue(text)) => Json::String(text.clone()),
        Some(Value::BoolValue(is_true)) => Json::Bool(*is_true),
        Some(Value::IntValue(number)) => Json::from(*number),
        Some(Value::DoubleValue(number)) if number.fract() == 0.0 && number.abs() < WHOLE_MAX => {
            Json::from(*number as i64)
        }
        Some(Value::DoubleValue(number)) => Number::from_f64(*number).map_or(Json::Null, Json::Number),
        Some(Value::BytesValue(bytes)) => Json::String(BASE64_STANDARD.encode(bytes)),
        Some(Value::ArrayValue(list)) => {
            Json::Array(list.values.iter().map(|value| json(Some(value))).collect())
        }
        Some(Value::KvlistValue(map)) => {
            let entries = map.values.iter().map(|entry| (entry.key.clone(), json(entry.value.as_ref())));
            Json::Object(entries.collect::<Map<_, _>>())
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::wire::{ArrayValue, KeyValueList};

    use super::*;

    fn any(value: Value) -> AnyValue {
        AnyValue { value: Some(value) }
    }

    #[test]
    fn values_are_text() {
        let list =
            vec![any(Value::IntValue(1)), any(Value::DoubleValue(2.0)), any(Value::StringValue("x".into()))];
        let entry = |key: &str, value| KeyValue { key: key.into(), value: Some(any(value)) };
        let map = vec![entry("b", Value::BoolValue(true)), entry("a", Value::DoubleValue(0.5))];
        for (value, expected) in [
            (Value::StringValue("a b".into()), "a b"),
            (Value::BoolValue(false), "false"),
            (Value::IntValue(-3), "-3"),
            (Value::DoubleValue(3.0), "3"),
            (Value::DoubleValue(0.25), "0.25"),
            (Value::DoubleValue(1e21), "1e+21"),
            (Value::DoubleValue(1.5e-7), "1.5e-7"),
            (Value::BytesValue(b"foo".to_vec()), "Zm9v"),
            (Value::ArrayValue(ArrayValue { values: list }), r#"[1,2,"x"]"#),
            (Value::KvlistValue(KeyValueList { values: map }), r#"{"a":0.5,"b":true}"#),
        ] {
            assert_eq!(text(Some(&any(value))), expected);
        }
        assert_eq!(text(None), "");
    }
}
