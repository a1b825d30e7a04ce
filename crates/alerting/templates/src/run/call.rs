//! Calls of functions and methods.

use super::location::ErrorLocation;
use super::{RunStop, STEPS_MAX, TEXT_BYTES_PER_STEP, TemplateRunner, text_steps};
use crate::functions::patterns::PatternWork;
use crate::functions::{FunctionArguments, FunctionBody, FunctionError, TemplateFunction};
use crate::syntax::CommandOperand;
use crate::value::TemplateValue;

impl<'t> TemplateRunner<'t> {
    pub(super) fn function(
        &mut self,
        dot: &TemplateValue,
        name: &str,
        location: ErrorLocation<'t>,
        args: &'t [CommandOperand],
        last: Option<TemplateValue>,
    ) -> Result<TemplateValue, RunStop> {
        let function = self.setting.library.find(name).expect("the parser refuses unknown functions");
        self.call(dot, function, None, location, args, last)
    }

    /// Calls a function, or the method of a value. Its errors name the position.
    pub(super) fn call(
        &mut self,
        dot: &TemplateValue,
        function: &'static TemplateFunction,
        of: Option<TemplateValue>,
        location: ErrorLocation<'t>,
        args: &'t [CommandOperand],
        last: Option<TemplateValue>,
    ) -> Result<TemplateValue, RunStop> {
        let name = function.name;
        let given = args.len() + usize::from(last.is_some());
        let wanted = function.takes.len();
        if function.rest.is_none() && given != wanted {
            return self.fail(format!("wrong number of args for {name}: want {wanted} got {given}"));
        }
        if given < wanted {
            let given = args.len();
            return self.fail(format!("wrong number of args for {name}: want at least {wanted} got {given}"));
        }
        if let FunctionBody::And | FunctionBody::Or = function.run {
            return self.first_decisive(dot, matches!(function.run, FunctionBody::Or), args, last);
        }
        let mut values: Vec<TemplateValue> = of.into_iter().collect();
        for (number, arg) in args.iter().enumerate() {
            self.count(1)?;
            values.push(self.argument(dot, function.kind_of(number), arg)?);
        }
        if let Some(last) = last {
            values.push(self.checked(function.kind_of(args.len()), last)?);
        }
        let read: usize = values.iter().map(text_steps).sum();
        self.count(read)?;
        let result = match &function.run {
            FunctionBody::Pure(run) => run(&FunctionArguments(&values)),
            FunctionBody::Within(run) => run(self.setting.surroundings, &FunctionArguments(&values)),
            FunctionBody::Search(run) => {
                let steps_max = STEPS_MAX - self.steps;
                let mut work = PatternWork { compiled: &mut self.patterns, steps: 0, steps_max };
                let result = run(&mut work, &FunctionArguments(&values));
                let steps = work.steps;
                self.count(steps)?;
                result
            }
            FunctionBody::And | FunctionBody::Or => unreachable!("they were handled above"),
        };
        match result {
            Ok(value) => {
                // All other functions share the items of the lists that they return.
                let copied = if name == "query" { text_bytes(&value) / TEXT_BYTES_PER_STEP } else { 0 };
                // Text that passes through a function counts once.
                self.count((size_in_steps(&value) + copied).saturating_sub(read))?;
                Ok(value)
            }
            Err(FunctionError::Asks(query)) => Err(RunStop::Asks(query)),
            Err(FunctionError::Cause(cause)) => {
                self.at = location;
                self.fail(format!("error calling {name}: {cause}"))
            }
        }
    }

    /// Returns the first argument that decides `and` or `or`, or else the last one. Those after it are not computed.
    fn first_decisive(
        &mut self,
        dot: &TemplateValue,
        decisive: bool,
        args: &'t [CommandOperand],
        last: Option<TemplateValue>,
    ) -> Result<TemplateValue, RunStop> {
        let mut value = TemplateValue::Nil;
        for arg in args {
            self.count(1)?;
            value = self.argument(dot, crate::functions::ArgumentKind::Any, arg)?;
            if value.is_true() == decisive {
                return Ok(value);
            }
        }
        Ok(last.unwrap_or(value))
    }
}

/// Returns the cost of a new value in steps, so that a run cannot fill the memory.
fn size_in_steps(value: &TemplateValue) -> usize {
    match value {
        TemplateValue::List(list) => list.len(),
        TemplateValue::Map(map) => map.len(),
        _ => text_steps(value),
    }
}

/// Returns the length of all texts in a value, the keys of maps included.
fn text_bytes(value: &TemplateValue) -> usize {
    match value {
        TemplateValue::List(list) => list.iter().map(text_bytes).sum(),
        TemplateValue::Map(map) => map.iter().map(|(key, item)| key.len() + text_bytes(item)).sum(),
        TemplateValue::Record(record) => record.iter().map(|(_, field)| text_bytes(field)).sum(),
        _ => value.as_text().map_or(0, str::len),
    }
}
