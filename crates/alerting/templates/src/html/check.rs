//! Follows all branches of a template before it runs, and refuses actions in contexts where no value is safe.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::context::HtmlContext;
use super::escape::refuse;
use crate::error::TemplateError;
use crate::format::quote;
use crate::run::Templates;
use crate::syntax::{IfBranches, Template, TemplateNode};

/// How many templates may be followed, each counted once for each context in which it begins, and how deeply.
const FOLLOWED_MAX: usize = 10_000;
const CALLS_MAX: usize = 50;

/// Checks a template and all that it calls.
pub(crate) fn check(template: &Template, templates: &Templates) -> Result<(), TemplateError> {
    let mut checker =
        HtmlChecker { templates, ends: BTreeMap::new(), loops: Vec::new(), calls: 0, source_of: template };
    match checker.nodes(&template.body, Some(HtmlContext::Text))? {
        None | Some(HtmlContext::Text) => Ok(()),
        Some(_) => {
            let end = template.source.text.len();
            Err(template.source.error(end, "ends within a tag, comment or element".to_owned()))
        }
    }
}

struct HtmlChecker<'t> {
    templates: &'t Templates,
    /// Where a template ends, by its name and where it begins.
    ends: BTreeMap<(String, HtmlContext), Option<HtmlContext>>,
    /// For each open `range`: the contexts of its `break` and `continue`.
    loops: Vec<Vec<HtmlContext>>,
    calls: usize,
    /// The template that is currently followed.
    source_of: &'t Template,
}

/// A context, or none after `break` and `continue`.
type Reached = Option<HtmlContext>;

impl<'t> HtmlChecker<'t> {
    fn error<T>(&self, at: usize, cause: String) -> Result<T, TemplateError> {
        Err(self.source_of.source.error(at, cause))
    }

    fn nodes(&mut self, nodes: &'t [TemplateNode], from: Reached) -> Result<Reached, TemplateError> {
        let mut reached = from;
        for node in nodes {
            let Some(context) = reached else { return Ok(None) };
            reached = self.node(node, context)?;
        }
        Ok(reached)
    }

    fn node(&mut self, node: &'t TemplateNode, context: HtmlContext) -> Result<Reached, TemplateError> {
        match node {
            TemplateNode::Text(at, text) => match context.after(text, &mut |_| ()) {
                Ok(context) => Ok(Some(context)),
                Err(cause) => self.error(*at, cause.to_string()),
            },
            TemplateNode::Action(pipeline) if !pipeline.variables.is_empty() => Ok(Some(context)),
            TemplateNode::Action(pipeline) => match refuse(context) {
                Ok(()) => Ok(Some(context)),
                Err(cause) => self.error(pipeline.at, cause.to_string()),
            },
            TemplateNode::If(branches) | TemplateNode::With(branches) => self.branches(branches, context),
            TemplateNode::Range(pipeline, body, otherwise) => {
                self.loops.push(Vec::new());
                let once = self.nodes(body, Some(context))?;
                let after = self.join(pipeline.at, once, Some(context))?;
                let again = self.nodes(body, after)?;
                let mut end = self.join(pipeline.at, after, again)?;
                for exit in self.loops.pop().expect("it was pushed above") {
                    end = self.join(pipeline.at, end, Some(exit))?;
                }
                let otherwise = self.nodes(otherwise, Some(context))?;
                self.join(pipeline.at, end, otherwise)
            }
            TemplateNode::Call(call) => self.call(&call.name, call.at, context),
            TemplateNode::Break | TemplateNode::Continue => {
                self.loops.last_mut().expect("the parser refuses it outside of loops").push(context);
                Ok(None)
            }
        }
    }

    fn branches(&mut self, branches: &'t IfBranches, context: HtmlContext) -> Result<Reached, TemplateError> {
        let mut end = self.nodes(&branches.otherwise, Some(context))?;
        for (pipeline, body) in &branches.arms {
            let reached = self.nodes(body, Some(context))?;
            end = self.join(pipeline.at, end, reached)?;
        }
        Ok(end)
    }

    /// Follows a template. One that calls itself is assumed to end where it begins.
    fn call(&mut self, name: &str, at: usize, context: HtmlContext) -> Result<Reached, TemplateError> {
        let key = (name.to_owned(), context);
        if let Some(end) = self.ends.get(&key) {
            return Ok(*end);
        }
        let Some(template) = self.templates.get(name) else {
            return self.error(at, format!("no such template {}", quote(name)));
        };
        if self.calls == CALLS_MAX || self.ends.len() == FOLLOWED_MAX {
            return self.error(at, "too many templates call one another".to_owned());
        }
        self.ends.insert(key.clone(), Some(context));
        let caller = std::mem::replace(&mut self.source_of, Arc::as_ref(template));
        let loops = std::mem::take(&mut self.loops);
        self.calls += 1;
        let end = self.nodes(&template.body, Some(context));
        self.calls -= 1;
        self.loops = loops;
        let end = end?;
        self.source_of = caller;
        self.ends.insert(key, end);
        Ok(end)
    }

    /// Returns the context where two branches meet; they must not differ by more than the part of a URL.
    fn join(&self, at: usize, one: Reached, other: Reached) -> Result<Reached, TemplateError> {
        match (one, other) {
            (None, context) | (context, None) => Ok(context),
            (Some(one), Some(other)) if one == other => Ok(Some(one)),
            (Some(one), Some(other)) if one.with_unclear_url_part() == other.with_unclear_url_part() => {
                Ok(Some(one.with_unclear_url_part()))
            }
            _ => self.error(at, "branches end at different places of the HTML text".to_owned()),
        }
    }
}
