//! Runs parsed templates over values.
//!
//! A run is bounded: in steps, in the text that it makes, and in how deeply blocks and templates are nested.

mod call;
mod field;
mod location;

use std::collections::BTreeMap;
use std::sync::Arc;

use self::location::ErrorLocation;
use crate::error::TemplateError;
use crate::format::{self, LimitedText};
use crate::functions::patterns::CompiledPatterns;
use crate::functions::{FunctionContext, FunctionLibrary};
use crate::html;
use crate::syntax::{IfBranches, OperandTerm, Pipeline, Template, TemplateCall, TemplateNode};
use crate::value::{SafeKind, TemplateValue};

/// Templates by name.
pub(crate) type Templates = BTreeMap<String, Arc<Template>>;

/// Maximum steps per run: a step is a command, an argument, a call of a template, a round of a loop, or
/// [`TEXT_BYTES_PER_STEP`] bytes of text that are read or made. Regular expressions count their own.
const STEPS_MAX: usize = 1_000_000;
/// This many bytes of text in a value count as a step, so that steps bound the memory too.
const TEXT_BYTES_PER_STEP: usize = 64;
/// How many blocks, parentheses and templates may be open at once.
const OPEN_MAX: usize = 100;

/// Why a run stopped early.
#[derive(Debug)]
pub(crate) enum RunStop {
    Failed(TemplateError),
    /// The template needs the result of this query.
    Asks(String),
}

/// The data of a run besides its template.
pub(crate) struct RunContext<'r> {
    pub(crate) templates: &'r Templates,
    pub(crate) library: FunctionLibrary,
    pub(crate) surroundings: &'r FunctionContext<'r>,
    /// The variables, with their dollar signs; `$` itself is the data.
    pub(crate) variables: Vec<(&'static str, TemplateValue)>,
}

/// How values get into the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EscapeMode {
    /// Values are written unescaped.
    Text,
    /// Escaped for their context in an HTML text.
    Html,
}

/// Runs a template and returns its text.
pub(crate) fn run(
    template: &Template,
    setting: RunContext<'_>,
    mode: EscapeMode,
    data: TemplateValue,
) -> Result<String, RunStop> {
    let variables = setting.variables.iter().map(|(name, value)| (*name, value.clone()));
    let mut runner = TemplateRunner {
        setting: &setting,
        template,
        variables: [("$", data.clone())].into_iter().chain(variables).collect(),
        at: ErrorLocation::Start,
        steps: 0,
        patterns: CompiledPatterns::new(),
        open: 0,
        out: LimitedText::default(),
        html: (mode == EscapeMode::Html).then(html::HtmlContext::default),
    };
    runner.nodes(&data, &template.body)?;
    Ok(runner.out.finish().expect("a text that grows too long ends the run"))
}

/// The control flow after a node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NextStep {
    Next,
    Break,
    Continue,
}

struct TemplateRunner<'t> {
    setting: &'t RunContext<'t>,
    template: &'t Template,
    variables: Vec<(&'t str, TemplateValue)>,
    /// The part that is being computed, for messages.
    at: ErrorLocation<'t>,
    steps: usize,
    patterns: CompiledPatterns,
    open: usize,
    out: LimitedText,
    /// Where in the HTML text the run is, if it makes one.
    html: Option<html::HtmlContext>,
}

impl<'t> TemplateRunner<'t> {
    fn fail<T>(&self, cause: impl Into<String>) -> Result<T, RunStop> {
        Err(RunStop::Failed(self.at.error(self.template, cause.into())))
    }

    /// Counts work that is about to be done, or was.
    fn count(&mut self, steps: usize) -> Result<(), RunStop> {
        self.steps += steps;
        if self.steps > STEPS_MAX {
            return self.fail(format!("more than {STEPS_MAX} steps"));
        }
        Ok(())
    }

    /// Runs `act` one level deeper.
    fn deeper<T>(&mut self, act: impl FnOnce(&mut Self) -> Result<T, RunStop>) -> Result<T, RunStop> {
        if self.open == OPEN_MAX {
            return self.fail(format!("more than {OPEN_MAX} blocks and templates in one another"));
        }
        self.open += 1;
        let result = act(self);
        self.open -= 1;
        result
    }

    fn nodes(&mut self, dot: &TemplateValue, nodes: &'t [TemplateNode]) -> Result<NextStep, RunStop> {
        for node in nodes {
            let flow = self.node(dot, node)?;
            if flow != NextStep::Next {
                return Ok(flow);
            }
        }
        Ok(NextStep::Next)
    }

    fn node(&mut self, dot: &TemplateValue, node: &'t TemplateNode) -> Result<NextStep, RunStop> {
        match node {
            TemplateNode::Text(_, text) => self.text(text)?,
            TemplateNode::Action(pipeline) => {
                let value = self.pipeline(dot, pipeline)?;
                if pipeline.variables.is_empty() {
                    self.show(pipeline, &value)?;
                }
            }
            TemplateNode::If(branches) => return self.deeper(|runner| runner.branches(dot, branches, false)),
            TemplateNode::With(branches) => {
                return self.deeper(|runner| runner.branches(dot, branches, true));
            }
            TemplateNode::Range(pipeline, body, otherwise) => {
                return self.deeper(|runner| runner.range(dot, pipeline, body, otherwise));
            }
            TemplateNode::Call(call) => self.deeper(|runner| runner.template(dot, call))?,
            TemplateNode::Break => return Ok(NextStep::Break),
            TemplateNode::Continue => return Ok(NextStep::Continue),
        }
        Ok(NextStep::Next)
    }

    fn text(&mut self, text: &str) -> Result<(), RunStop> {
        match self.html {
            None => self.out.push_str(text),
            Some(context) => match context.after(text, &mut |displayed| self.out.push_str(displayed)) {
                Ok(context) => self.html = Some(context),
                Err(cause) => return self.fail(cause.to_string()),
            },
        }
        self.check_length()
    }

    fn check_length(&self) -> Result<(), RunStop> {
        if self.out.is_full() {
            return self.fail(format!("more than {} bytes of text", format::TEXT_BYTES_MAX));
        }
        Ok(())
    }

    /// Writes the value of an action.
    fn show(&mut self, pipeline: &'t Pipeline, value: &TemplateValue) -> Result<(), RunStop> {
        self.at = ErrorLocation::Pipeline(pipeline);
        match self.html {
            None if matches!(value, TemplateValue::Nil) => self.out.push_str("<no value>"),
            None => format::push_value(&mut self.out, value),
            Some(context) => match html::escape(context, &already_escaped(pipeline, value)) {
                Ok(text) => self.out.push_str(&text),
                Err(cause) => return self.fail(cause.to_string()),
            },
        }
        self.check_length()
    }

    fn branches(
        &mut self,
        dot: &TemplateValue,
        branches: &'t IfBranches,
        sets_dot: bool,
    ) -> Result<NextStep, RunStop> {
        let scope = self.variables.len();
        let mut taken = None;
        for (pipeline, body) in &branches.arms {
            let value = self.pipeline(dot, pipeline)?;
            if value.is_true() {
                taken = Some((value, body));
                break;
            }
        }
        let flow = match taken {
            Some((value, body)) if sets_dot => self.nodes(&value, body),
            Some((_, body)) => self.nodes(dot, body),
            None => self.nodes(dot, &branches.otherwise),
        };
        self.variables.truncate(scope);
        flow
    }

    fn range(
        &mut self,
        dot: &TemplateValue,
        pipeline: &'t Pipeline,
        body: &'t [TemplateNode],
        otherwise: &'t [TemplateNode],
    ) -> Result<NextStep, RunStop> {
        let scope = self.variables.len();
        let over = self.pipeline(dot, pipeline)?;
        let mut items: Box<dyn Iterator<Item = (TemplateValue, TemplateValue)>> = match &over {
            TemplateValue::Int(count) if pipeline.variables.len() > 1 => {
                return self.fail(format!("can't use {count} to iterate over more than one variable"));
            }
            TemplateValue::Int(count) => {
                Box::new((0..*count).map(|number| (TemplateValue::Nil, number.into())))
            }
            TemplateValue::List(list) => {
                Box::new(list.iter().enumerate().map(|(number, item)| ((number as i64).into(), item.load())))
            }
            TemplateValue::Map(map) => {
                Box::new(map.iter().map(|(key, item)| (key.as_str().into(), item.clone())))
            }
            TemplateValue::Nil => Box::new(std::iter::empty()),
            other => {
                let displayed = format::print(std::slice::from_ref(other)).unwrap_or_default();
                return self.fail(format!("range can't iterate over {displayed}"));
            }
        };
        let mut next = items.next();
        let mut flow = NextStep::Next;
        if next.is_none() {
            flow = self.nodes(dot, otherwise)?;
        }
        let inner = self.variables.len();
        while let Some((key, item)) = next {
            self.count(1 + text_steps(&key))?;
            self.set_loop_variables(pipeline, key, &item)?;
            let ending = self.nodes(&item, body)?;
            self.variables.truncate(inner);
            next = if ending == NextStep::Break { None } else { items.next() };
        }
        self.variables.truncate(scope);
        Ok(flow)
    }

    /// Gives the variables of a `range` their values for a round: the item to a single one, key and item to two.
    fn set_loop_variables(
        &mut self,
        pipeline: &'t Pipeline,
        key: TemplateValue,
        item: &TemplateValue,
    ) -> Result<(), RunStop> {
        let names = &pipeline.variables;
        let values = [key, item.clone()].into_iter().skip(2 - names.len());
        if pipeline.assigns {
            return names.iter().zip(values).try_for_each(|(name, value)| self.assign(name, value));
        }
        let first = self.variables.len() - names.len();
        for ((_, variable), value) in self.variables[first..].iter_mut().zip(values) {
            *variable = value;
        }
        Ok(())
    }

    fn template(&mut self, dot: &TemplateValue, call: &'t TemplateCall) -> Result<(), RunStop> {
        self.at = ErrorLocation::Call(call);
        self.count(1 + call.name.len() / TEXT_BYTES_PER_STEP)?;
        let Some(template) = self.setting.templates.get(&call.name) else {
            return self.fail(format!("template {} not defined", format::quote(&call.name)));
        };
        let data = match &call.argument {
            Some(argument) => self.pipeline(dot, argument)?,
            None => TemplateValue::Nil,
        };
        let variables = std::mem::replace(&mut self.variables, vec![("$", data.clone())]);
        let caller = std::mem::replace(&mut self.template, template);
        self.nodes(&data, &template.body)?;
        self.template = caller;
        self.variables = variables;
        Ok(())
    }

    /// Returns a pipeline's value, and gives it to its variables.
    fn pipeline(&mut self, dot: &TemplateValue, pipeline: &'t Pipeline) -> Result<TemplateValue, RunStop> {
        self.at = ErrorLocation::Pipeline(pipeline);
        let mut value = None;
        for command in &pipeline.commands {
            self.count(1)?;
            value = Some(self.command(dot, command, value)?);
        }
        let value = value.expect("a pipeline has a command");
        for name in &pipeline.variables {
            if pipeline.assigns {
                self.assign(name, value.clone())?;
            } else {
                self.variables.push((name, value.clone()));
            }
        }
        Ok(value)
    }

    fn assign(&mut self, name: &str, value: TemplateValue) -> Result<(), RunStop> {
        match self.variables.iter_mut().rev().find(|(known, _)| *known == name) {
            Some((_, variable)) => *variable = value,
            None => return self.fail(format!("undefined variable: {name}")),
        }
        Ok(())
    }
}

/// Returns the cost of reading or copying a text in steps; other values have none.
fn text_steps(value: &TemplateValue) -> usize {
    value.as_text().map_or(0, |text| text.len() / TEXT_BYTES_PER_STEP)
}

/// Marks a value that the template already escaped, so that it is not escaped twice.
fn already_escaped(pipeline: &Pipeline, value: &TemplateValue) -> TemplateValue {
    let last = pipeline.commands.last().map(|command| &command.words[0].term);
    match (last, value) {
        (Some(OperandTerm::Function(name)), TemplateValue::String(text)) if name == "html" => {
            TemplateValue::Safe(SafeKind::Html, text.clone())
        }
        (Some(OperandTerm::Function(name)), TemplateValue::String(text)) if name == "urlquery" => {
            TemplateValue::Safe(SafeKind::Url, text.clone())
        }
        _ => value.clone(),
    }
}
