//! The functions that every Go template has.

use model::encoding::escape_query;

use super::{ArgumentKind, FunctionArguments, FunctionBody, TemplateFunction, compare, elements, escape};
use crate::format;

const ANY: &[ArgumentKind] = &[ArgumentKind::Any];
const TWO: &[ArgumentKind] = &[ArgumentKind::Any, ArgumentKind::Any];
const MORE: Option<ArgumentKind> = Some(ArgumentKind::Any);

pub(super) static FUNCTIONS: &[TemplateFunction] = &[
    TemplateFunction { name: "and", takes: ANY, rest: MORE, run: FunctionBody::And },
    TemplateFunction { name: "or", takes: ANY, rest: MORE, run: FunctionBody::Or },
    TemplateFunction::pure("not", ANY, None, |args| Ok((!args.value(0).is_true()).into())),
    TemplateFunction::pure("eq", ANY, MORE, compare::equal),
    TemplateFunction::pure("ne", TWO, None, compare::not_equal),
    TemplateFunction::pure("lt", TWO, None, |args| Ok((compare::order(args)?).is_lt().into())),
    TemplateFunction::pure("le", TWO, None, |args| Ok((compare::order(args)?).is_le().into())),
    TemplateFunction::pure("gt", TWO, None, |args| Ok((compare::order(args)?).is_gt().into())),
    TemplateFunction::pure("ge", TWO, None, |args| Ok((compare::order(args)?).is_ge().into())),
    TemplateFunction::pure("len", ANY, None, elements::length),
    TemplateFunction::pure("index", ANY, MORE, elements::index),
    TemplateFunction::pure("slice", ANY, MORE, elements::slice),
    TemplateFunction::pure("print", &[], MORE, |args| Ok(format::print(args.0)?.into())),
    TemplateFunction::pure("println", &[], MORE, |args| Ok(format::println(args.0)?.into())),
    TemplateFunction::pure("printf", &[ArgumentKind::String], MORE, |args| {
        Ok(format::printf(args.text(0), &args.0[1..])?.into())
    }),
    TemplateFunction::pure("html", &[], MORE, |args| Ok(escape::html_escape(&format::print(args.0)?).into())),
    TemplateFunction::pure("js", &[], MORE, |args| Ok(escape::js_escape(&format::print(args.0)?).into())),
    TemplateFunction::pure("urlquery", &[], MORE, |args| Ok(escape_query(&format::print(args.0)?).into())),
    TemplateFunction::pure("call", ANY, MORE, call),
];

/// Refuses to call a value: none is a function.
fn call(args: &FunctionArguments<'_>) -> super::CallResult {
    match args.value(0) {
        crate::value::TemplateValue::Nil => Err("call of nil".into()),
        value => {
            let displayed = format::print(std::slice::from_ref(value))?;
            Err(format!("non-function {displayed} of type {}", value.type_name()).into())
        }
    }
}
