//! How a template of an alert uses the value of its series: for checks of rule files.

use crate::alert::parse;
use crate::error::TemplateError;
use crate::syntax::{CommandOperand, IfBranches, OperandTerm, Pipeline, PipelineCommand, TemplateNode};

/// Functions that compare only values of one kind.
const COMPARISONS: [&str; 6] = ["eq", "ne", "lt", "le", "gt", "ge"];

/// The result of [`value_use`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ValueUse {
    /// Whether the value gets into the text.
    pub is_printed: bool,
    /// Comparisons with whole numbers, as written. They fail, since the value is a float.
    pub integer_comparisons: Vec<String>,
}

/// Returns how a template of a rule file uses `$value`.
///
/// ```
/// let used = templates::value_use("severity", "{{ if gt $value 90 }}page{{ end }}")?;
/// assert!(!used.is_printed);
/// assert_eq!(used.integer_comparisons, ["gt $value 90"]);
/// # Ok::<(), templates::TemplateError>(())
/// ```
///
/// # Errors
/// The errors of [`check_alert_template`](crate::check_alert_template).
pub fn value_use(name: &str, text: &str) -> Result<ValueUse, TemplateError> {
    let parsed = parse(name, text)?;
    let mut walk = ValueUseWalk { carriers: vec!["$value".to_owned()], found: ValueUse::default() };
    walk.nodes(&parsed.main.body);
    parsed.defined.iter().for_each(|template| walk.nodes(&template.body));
    Ok(walk.found)
}

struct ValueUseWalk {
    /// Variables that have the value, or something made of it.
    carriers: Vec<String>,
    found: ValueUse,
}

impl ValueUseWalk {
    fn nodes(&mut self, nodes: &[TemplateNode]) {
        for node in nodes {
            match node {
                TemplateNode::Text(..) | TemplateNode::Break | TemplateNode::Continue => {}
                TemplateNode::Action(pipeline) => self.text(pipeline),
                TemplateNode::If(branches) => self.branches(branches, Self::condition),
                TemplateNode::With(branches) => self.branches(branches, Self::text),
                TemplateNode::Range(pipeline, body, otherwise) => {
                    self.text(pipeline);
                    self.nodes(body);
                    self.nodes(otherwise);
                }
                TemplateNode::Call(call) => call.argument.iter().for_each(|argument| self.text(argument)),
            }
        }
    }

    fn branches(&mut self, branches: &IfBranches, look: fn(&mut Self, &Pipeline)) {
        for (pipeline, body) in &branches.arms {
            look(self, pipeline);
            self.nodes(body);
        }
        self.nodes(&branches.otherwise);
    }

    /// Looks at a pipeline whose result is printed, or kept in a variable.
    fn text(&mut self, pipeline: &Pipeline) {
        self.condition(pipeline);
        if self.mentions(pipeline) {
            if pipeline.variables.is_empty() {
                self.found.is_printed = true;
            }
            self.carriers.extend(pipeline.variables.iter().cloned());
        }
    }

    /// Looks for comparisons.
    fn condition(&mut self, pipeline: &Pipeline) {
        let mut before = None;
        for command in &pipeline.commands {
            let (first, rest) = command.words.split_first().expect("a command has a word");
            let compares =
                matches!(&first.term, OperandTerm::Function(name) if COMPARISONS.contains(&name.as_str()));
            let mut arguments = rest.iter().chain(before.and_then(only_word));
            let has_value = arguments.clone().any(|argument| self.is_value(argument));
            if compares && has_value && arguments.any(is_whole_number) {
                self.found.integer_comparisons.push(command.to_string());
            }
            for word in &command.words {
                if let OperandTerm::Pipeline(inner) = &word.term {
                    self.condition(inner);
                }
            }
            before = Some(command);
        }
    }

    fn is_value(&self, operand: &CommandOperand) -> bool {
        match &operand.term {
            OperandTerm::Variable(name, fields) if name == "$" => fields == &["Value"],
            OperandTerm::Variable(name, fields) => fields.is_empty() && self.carriers.contains(name),
            OperandTerm::Fields(fields) => fields == &["Value"],
            _ => false,
        }
    }

    fn mentions(&self, pipeline: &Pipeline) -> bool {
        pipeline.commands.iter().flat_map(|command| &command.words).any(|word| self.holds_value(word))
    }

    fn holds_value(&self, operand: &CommandOperand) -> bool {
        match &operand.term {
            OperandTerm::Pipeline(inner) => self.mentions(inner),
            OperandTerm::Chain(of, _) => self.holds_value(of),
            _ => self.is_value(operand),
        }
    }
}

/// Returns the value that a command without arguments hands to the next one.
fn only_word(command: &PipelineCommand) -> Option<&CommandOperand> {
    if let [word] = command.words.as_slice() { Some(word) } else { None }
}

fn is_whole_number(operand: &CommandOperand) -> bool {
    matches!(&operand.term, OperandTerm::Number(number) if !number.looks_like_float)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_of_the_value_are_found() {
        for (text, is_printed, comparisons) in [
            ("{{ $labels.job }}", false, &[][..]),
            ("{{ $value | humanize }}", true, &[]),
            ("{{ .Value }}{{ $.Value }}", true, &[]),
            ("{{ $v := printf \"%.0f\" $value }}x", false, &[]),
            ("{{ $v := printf \"%.0f\" $value }}{{ $v }}", true, &[]),
            ("{{ if gt $value 90.0 }}page{{ else if lt 5 $value }}mail{{ end }}", false, &["lt 5 $value"]),
            ("{{ if and (ge $value 1) true }}a{{ end }}", false, &["ge $value 1"]),
            ("{{ if $value | eq 0 }}a{{ end }}", false, &["eq 0"]),
            ("{{ with query \"up\" }}{{ . | first | value }}{{ end }}", false, &[]),
        ] {
            let found = value_use("t", text).expect(text);
            assert_eq!(found.is_printed, is_printed, "{text}");
            assert_eq!(found.integer_comparisons, comparisons, "{text}");
        }
    }
}
