//! Templates of notifications: files that define templates by name, and texts that call them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::error::TemplateError;
use crate::functions::{FunctionContext, notifications};
use crate::html;
use crate::run::{EscapeMode, RunContext, RunStop, Templates, run};
use crate::syntax::{self, Template};
use crate::time::ZonedTime;
use crate::value::TemplateValue;

const DEFAULTS: [(&str, &str); 2] = [
    ("default text templates", include_str!("defaults/text.tmpl")),
    ("default email template", include_str!("defaults/email.tmpl")),
];

/// Templates by name, from any number of files.
///
/// ```
/// use templates::{EscapeMode, TemplateSet, TemplateValue, ZonedTime};
///
/// let mut templates = TemplateSet::default();
/// templates.add("greetings.tmpl", r#"{{ define "greeting" }}Hello <b>{{ . }}</b>{{ end }}"#)?;
/// let text = r#"{{ template "greeting" .name }}!"#;
/// templates.check("mail", text, EscapeMode::Html)?;
/// let data = TemplateValue::string_map([("name", "R&D")]);
/// let mail = templates.expand("mail", text, EscapeMode::Html, &data, &ZonedTime::from_unix_ms(0))?;
/// assert_eq!(mail, "Hello <b>R&amp;D</b>!");
/// # Ok::<(), templates::TemplateError>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct TemplateSet {
    templates: Templates,
}

impl TemplateSet {
    /// Returns the templates that receivers use when their configuration names no others; see `defaults/text.tmpl`.
    ///
    /// # Panics
    /// Never: they are part of the program, and a test parses them.
    pub fn with_defaults() -> Self {
        let mut set = Self::default();
        for (name, text) in DEFAULTS {
            set.add(name, text).expect("the default templates can be parsed");
        }
        set
    }

    /// Adds the templates that a file defines, and the text outside of them under the file's name. Each
    /// replaces one of the same name, unless it is empty.
    ///
    /// # Errors
    /// When the file cannot be parsed; nothing is added then.
    pub fn add(&mut self, name: &str, text: &str) -> Result<(), TemplateError> {
        let parsed = syntax::parse(name, text, &[], notifications::LIBRARY)?;
        add_all(&mut self.templates, parsed.defined.into_iter().chain([parsed.main]));
        Ok(())
    }

    /// Returns whether there is a template of this name.
    pub fn contains(&self, name: &str) -> bool {
        self.templates.contains_key(name)
    }

    /// Checks a text before it is needed. As HTML, all templates that it calls must exist and have their actions where
    /// values can be escaped: between tags, in quoted attributes, in URLs and in CSS.
    ///
    /// # Errors
    /// The first error, with its position.
    pub fn check(&self, name: &str, text: &str, mode: EscapeMode) -> Result<(), TemplateError> {
        self.parse(name, text, mode).map(drop)
    }

    /// Expands a text, which may call all templates of the set. `now` is what the function `now` returns, and its zone is
    /// the local one.
    ///
    /// # Errors
    /// The errors of [`TemplateSet::check`], and any error while the template runs.
    pub fn expand(
        &self,
        name: &str,
        text: &str,
        mode: EscapeMode,
        data: &TemplateValue,
        now: &ZonedTime,
    ) -> Result<String, TemplateError> {
        let (main, templates) = self.parse(name, text, mode)?;
        let surroundings = FunctionContext {
            requested: RefCell::default(),
            now: now.clone(),
            external_url: "",
            results: &BTreeMap::new(),
            route_labels: route_labels(data),
        };
        let setting = RunContext {
            templates: &templates,
            library: notifications::LIBRARY,
            surroundings: &surroundings,
            variables: Vec::new(),
        };
        run(&main, setting, mode, data.clone()).map_err(|stop| match stop {
            RunStop::Failed(error) => error,
            RunStop::Asks(_) => unreachable!("notifications have no function that asks"),
        })
    }

    /// Parses a text; returns it with the templates that it sees: its own, and those of the set.
    fn parse(
        &self,
        name: &str,
        text: &str,
        mode: EscapeMode,
    ) -> Result<(Template, Templates), TemplateError> {
        let parsed = syntax::parse(name, text, &[], notifications::LIBRARY)?;
        let mut templates = self.templates.clone();
        add_all(&mut templates, parsed.defined);
        if mode == EscapeMode::Html {
            html::check(&parsed.main, &templates)?;
        }
        Ok((parsed.main, templates))
    }
}

fn add_all(templates: &mut Templates, added: impl IntoIterator<Item = Template>) {
    for template in added {
        if !template.is_empty() || !templates.contains_key(&template.name) {
            templates.insert(template.name.clone(), Arc::new(template));
        }
    }
}

/// Returns the route labels of the data, for the function `routeLabels`.
fn route_labels(data: &TemplateValue) -> TemplateValue {
    match data {
        TemplateValue::Record(fields) => {
            let field = fields.iter().find(|(name, _)| *name == "RouteLabels");
            field.map_or(TemplateValue::Nil, |(_, labels)| labels.clone())
        }
        _ => TemplateValue::Nil,
    }
}
