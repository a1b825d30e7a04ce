//! `len`, `index` and `slice`. Strings count in bytes, as in Go.

use super::{CallResult, FunctionArguments, FunctionError};
use crate::value::TemplateValue;

pub(super) fn length(args: &FunctionArguments<'_>) -> CallResult {
    let length = match args.value(0) {
        TemplateValue::String(text) | TemplateValue::Safe(_, text) => text.len(),
        TemplateValue::List(list) => list.len(),
        TemplateValue::Map(map) => map.len(),
        TemplateValue::Nil => return Err("reflect: call of reflect.Value.Type on zero Value".into()),
        other => return Err(format!("len of type {}", other.type_name()).into()),
    };
    Ok((length as i64).into())
}

/// Returns a position of at most `most`.
fn position(index: &TemplateValue, most: usize) -> Result<usize, FunctionError> {
    let index = match index {
        TemplateValue::Int(index) | TemplateValue::Named(index, _) => *index,
        TemplateValue::Duration(duration) => duration.0,
        TemplateValue::Nil => return Err("cannot index slice/array with nil".into()),
        other => return Err(format!("cannot index slice/array with type {}", other.type_name()).into()),
    };
    let position = usize::try_from(index).ok().filter(|position| *position <= most);
    position.ok_or_else(|| format!("index out of range: {index}").into())
}

/// Returns `x[1][2][3]` for `index x 1 2 3`.
pub(super) fn index(args: &FunctionArguments<'_>) -> CallResult {
    let mut item = args.value(0).clone();
    if matches!(item, TemplateValue::Nil) {
        return Err("index of untyped nil".into());
    }
    for index in &args.0[1..] {
        let kind = if matches!(item, TemplateValue::List(_)) { "slice" } else { "string" };
        let beyond = || FunctionError::from(format!("reflect: {kind} index out of range"));
        item = match &item {
            TemplateValue::Nil => return Err("index of nil pointer".into()),
            TemplateValue::List(list) => {
                list.get(position(index, list.len())?).cloned().ok_or_else(beyond)?
            }
            TemplateValue::String(text) | TemplateValue::Safe(_, text) => {
                let byte = text.as_bytes().get(position(index, text.len())?).copied();
                i64::from(byte.ok_or_else(beyond)?).into()
            }
            TemplateValue::Map(map) => match index {
                TemplateValue::String(key) => {
                    map.get(&**key).cloned().unwrap_or_else(|| map.kind().missing())
                }
                TemplateValue::Nil => return Err("value is nil; should be of type string".into()),
                other => return Err(format!("value has type {}; should be string", other.type_name()).into()),
            },
            other => return Err(format!("can't index item of type {}", other.type_name()).into()),
        };
    }
    Ok(item)
}

/// Returns `x[1:2]` for `slice x 1 2`.
pub(super) fn slice(args: &FunctionArguments<'_>) -> CallResult {
    let indexes = &args.0[1..];
    if indexes.len() > 3 {
        return Err(format!("too many slice indexes: {}", indexes.len()).into());
    }
    let item = args.value(0);
    let length = match item {
        TemplateValue::Nil => return Err("slice of untyped nil".into()),
        TemplateValue::String(_) | TemplateValue::Safe(..) if indexes.len() == 3 => {
            return Err("cannot 3-index slice a string".into());
        }
        TemplateValue::String(text) | TemplateValue::Safe(_, text) => text.len(),
        TemplateValue::List(list) => list.len(),
        other => return Err(format!("can't slice item of type {}", other.type_name()).into()),
    };
    let mut bounds = [0, length, length];
    for (bound, index) in bounds.iter_mut().zip(indexes) {
        *bound = position(index, length)?;
    }
    if let Some(pair) = bounds.windows(2).find(|pair| pair[0] > pair[1]) {
        return Err(format!("invalid slice index: {} > {}", pair[0], pair[1]).into());
    }
    let range = bounds[0]..bounds[1];
    Ok(match item {
        TemplateValue::List(list) => TemplateValue::list_of(list.kind(), list[range].to_vec()),
        _ => {
            let text = item.as_text().expect("all others were refused");
            String::from_utf8_lossy(&text.as_bytes()[range]).into_owned().into()
        }
    })
}
