//! The parser: tokens to templates. Refuses what Go refuses, with the same messages, and templates that are nested too
//! deeply.

use std::collections::VecDeque;
use std::sync::Arc;

use super::lexer::{TemplateLexer, TemplateToken, TokenKind};
use super::{
    CommandOperand, IfBranches, NumberLiteral, OperandTerm, Pipeline, PipelineCommand, Template,
    TemplateCall, TemplateNode, TemplateSource, literal,
};
use crate::error::TemplateError;
use crate::format::{TEXT_BYTES_MAX, quote};
use crate::functions::FunctionLibrary;

/// How many blocks and parentheses may be open at once.
const OPEN_MAX: usize = 50;

/// The templates of a text.
#[derive(Debug)]
pub(crate) struct ParsedText {
    /// The text outside of all definitions.
    pub(crate) main: Template,
    /// The templates from `define` and `block`.
    pub(crate) defined: Vec<Template>,
}

/// Parses a text that may use these variables, besides `$`, and functions.
pub(crate) fn parse(
    name: &str,
    text: &str,
    variables: &[&str],
    library: FunctionLibrary,
) -> ParseResult<ParsedText> {
    if text.len() > TEXT_BYTES_MAX {
        let source = TemplateSource { name: name.to_owned(), text: String::new() };
        return Err(source.error(0, format!("more than {TEXT_BYTES_MAX} bytes of text")));
    }
    let source = &Arc::new(TemplateSource { name: name.to_owned(), text: text.to_owned() });
    let mut parser = TemplateParser {
        source,
        lexer: TemplateLexer::new(&source.text),
        ahead: VecDeque::new(),
        library,
        variables: ["$"].iter().chain(variables).map(|name| (*name).to_owned()).collect(),
        loops: 0,
        open: 0,
        action_at: 0,
        defined: Vec::new(),
    };
    let (body, ending) = parser.nodes(true)?;
    match ending.kind {
        ListEndKind::Text => {}
        ListEndKind::End => return Err(source.error(ending.at, "unexpected {{end}}".to_owned())),
        ListEndKind::Else => return Err(source.error(ending.at, "unexpected {{else}}".to_owned())),
    }
    let main = Template { name: source.name.clone(), source: source.clone(), body };
    if !main.is_empty() && parser.defined.iter().any(|other| other.name == main.name && !other.is_empty()) {
        let cause = format!("template: multiple definition of template {}", quote(&main.name));
        return Err(source.error(source.text.len(), cause));
    }
    Ok(ParsedText { main, defined: parser.defined })
}

/// The token that ended a list of nodes, and its position.
struct ListEnd {
    kind: ListEndKind,
    at: usize,
}

#[derive(PartialEq, Eq)]
enum ListEndKind {
    End,
    Else,
    /// The text is over.
    Text,
}

/// The result of parsing an action.
enum ParsedAction {
    Node(TemplateNode),
    Ends(ListEndKind),
    /// A definition, which leaves nothing in its place.
    Nothing,
}

struct TemplateParser<'t> {
    source: &'t Arc<TemplateSource>,
    lexer: TemplateLexer<'t>,
    ahead: VecDeque<TemplateToken<'t>>,
    library: FunctionLibrary,
    variables: Vec<String>,
    /// How many `range` are open.
    loops: usize,
    /// How many blocks and parentheses are open.
    open: usize,
    /// Where the last action began.
    action_at: usize,
    defined: Vec<Template>,
}

type ParseResult<T> = std::result::Result<T, TemplateError>;

impl<'t> TemplateParser<'t> {
    fn next(&mut self) -> TemplateToken<'t> {
        self.ahead.pop_front().unwrap_or_else(|| self.lexer.next())
    }

    /// Returns one of the next tokens without taking it.
    fn peek(&mut self, number: usize) -> &TemplateToken<'t> {
        while self.ahead.len() <= number {
            let token = self.lexer.next();
            self.ahead.push_back(token);
        }
        &self.ahead[number]
    }

    fn error<T>(&self, at: usize, cause: impl Into<String>) -> ParseResult<T> {
        Err(self.source.error(at, cause.into()))
    }

    fn unexpected<T>(&self, token: &TemplateToken<'t>, context: &str) -> ParseResult<T> {
        if !matches!(token.kind, TokenKind::Error(_)) {
            return self.error(token.at, format!("unexpected {} in {context}", token.describe()));
        }
        let mut cause = token.describe();
        let lines = self.source.text.get(self.action_at..token.at).unwrap_or_default();
        if lines.contains('\n') {
            let start = self.source.error(self.action_at, String::new());
            let link = if cause.ends_with(" action") { "" } else { " in action" };
            cause = format!("{cause}{link} started at {}:{}", start.name, start.line);
        }
        self.error(token.at, cause)
    }

    fn expect(&mut self, kind: &TokenKind, context: &str) -> ParseResult<TemplateToken<'t>> {
        let token = self.next();
        if token.kind == *kind { Ok(token) } else { self.unexpected(&token, context) }
    }

    /// Runs `read` one level deeper.
    fn deeper<T>(&mut self, at: usize, read: impl FnOnce(&mut Self) -> ParseResult<T>) -> ParseResult<T> {
        if self.open == OPEN_MAX {
            return self.error(at, format!("more than {OPEN_MAX} blocks and parentheses in one another"));
        }
        self.open += 1;
        let result = read(self);
        self.open -= 1;
        result
    }

    /// Reads up to an `end`, an `else` or the end of the text.
    fn nodes(&mut self, may_define: bool) -> ParseResult<(Vec<TemplateNode>, ListEnd)> {
        let mut nodes = Vec::new();
        loop {
            let token = self.next();
            match token.kind {
                TokenKind::Text => nodes.push(TemplateNode::Text(token.at, token.text.to_owned())),
                TokenKind::End => return Ok((nodes, ListEnd { kind: ListEndKind::Text, at: token.at })),
                TokenKind::Open => {
                    self.action_at = token.at;
                    match self.action(may_define)? {
                        ParsedAction::Node(node) => nodes.push(node),
                        ParsedAction::Ends(kind) => return Ok((nodes, ListEnd { kind, at: token.at })),
                        ParsedAction::Nothing => {}
                    }
                }
                _ => return self.unexpected(&token, "input"),
            }
        }
    }

    /// Reads a body that must be closed by `end`, or by `else` where there may be one.
    fn body(&mut self, may_else: bool, context: &str) -> ParseResult<(Vec<TemplateNode>, ListEndKind)> {
        let (nodes, ending) = self.nodes(false)?;
        match ending.kind {
            ListEndKind::Text => self.error(ending.at, "unexpected EOF"),
            ListEndKind::Else if matches!(context, "if" | "with" | "range") && !may_else => {
                self.error(ending.at, "expected end; found {{else}}")
            }
            ListEndKind::Else if !may_else => {
                self.error(ending.at, format!("unexpected {{{{else}}}} in {context}"))
            }
            kind => Ok((nodes, kind)),
        }
    }

    fn action(&mut self, may_define: bool) -> ParseResult<ParsedAction> {
        let first = self.peek(0).clone();
        let word = if first.kind == TokenKind::Keyword { first.text } else { "" };
        if !matches!(word, "" | "." | "nil") && (word != "define" || may_define) {
            self.next();
        }
        let at = first.at;
        Ok(match word {
            "end" => {
                self.expect(&TokenKind::Close, "end")?;
                ParsedAction::Ends(ListEndKind::End)
            }
            "else" => {
                if !self.peek(0).is_keyword("if") && !self.peek(0).is_keyword("with") {
                    self.expect(&TokenKind::Close, "else")?;
                }
                ParsedAction::Ends(ListEndKind::Else)
            }
            "if" => ParsedAction::Node(TemplateNode::If(self.deeper(at, |parser| parser.branches("if"))?)),
            "with" => {
                ParsedAction::Node(TemplateNode::With(self.deeper(at, |parser| parser.branches("with"))?))
            }
            "range" => ParsedAction::Node(self.deeper(at, Self::range)?),
            "break" | "continue" => {
                self.expect(&TokenKind::Close, &format!("{{{{{word}}}}}"))?;
                if self.loops == 0 {
                    return self.error(at, format!("{{{{{word}}}}} outside {{{{range}}}}"));
                }
                ParsedAction::Node(if word == "break" { TemplateNode::Break } else { TemplateNode::Continue })
            }
            "template" => ParsedAction::Node(TemplateNode::Call(self.call()?)),
            "block" => ParsedAction::Node(TemplateNode::Call(self.deeper(at, Self::block)?)),
            "define" if may_define => {
                let (name, _) = self.template_name("define clause")?;
                self.expect(&TokenKind::Close, "define clause")?;
                self.deeper(at, |parser| parser.define(name, "define clause"))?;
                ParsedAction::Nothing
            }
            _ => ParsedAction::Node(TemplateNode::Action(self.pipeline("command", &TokenKind::Close)?)),
        })
    }

    fn branches(&mut self, word: &str) -> ParseResult<IfBranches> {
        let scope = self.variables.len();
        let mut arms = Vec::new();
        let otherwise = loop {
            let pipeline = self.pipeline(word, &TokenKind::Close)?;
            let (body, ending) = self.body(true, word)?;
            arms.push((pipeline, body));
            if ending == ListEndKind::End {
                break Vec::new();
            }
            if !self.peek(0).is_keyword(word) {
                break self.body(false, word)?.0;
            }
            self.next();
        };
        self.variables.truncate(scope);
        Ok(IfBranches { arms, otherwise })
    }

    fn range(&mut self) -> ParseResult<TemplateNode> {
        let scope = self.variables.len();
        let pipeline = self.pipeline("range", &TokenKind::Close)?;
        self.loops += 1;
        let body = self.body(true, "range");
        self.loops -= 1;
        let (body, ending) = body?;
        let otherwise = if ending == ListEndKind::Else { self.body(false, "range")?.0 } else { Vec::new() };
        self.variables.truncate(scope);
        Ok(TemplateNode::Range(pipeline, body, otherwise))
    }

    fn template_name(&mut self, context: &str) -> ParseResult<(String, usize)> {
        let token = self.next();
        if !matches!(token.kind, TokenKind::String | TokenKind::RawString) {
            return self.unexpected(&token, context);
        }
        match literal::unquote(token.text) {
            Some(name) => Ok((name, token.at)),
            None => self.error(token.at, "invalid syntax"),
        }
    }

    fn call(&mut self) -> ParseResult<TemplateCall> {
        let (name, at) = self.template_name("template clause")?;
        let argument = if self.peek(0).kind == TokenKind::Close {
            self.next();
            None
        } else {
            Some(self.pipeline("template clause", &TokenKind::Close)?)
        };
        Ok(TemplateCall { at, name, argument })
    }

    fn block(&mut self) -> ParseResult<TemplateCall> {
        let (name, at) = self.template_name("block clause")?;
        let argument = Some(self.pipeline("block clause", &TokenKind::Close)?);
        self.define(name.clone(), "block clause")?;
        Ok(TemplateCall { at, name, argument })
    }

    /// Reads the body of a template, which sees neither the variables nor the loops around it.
    fn define(&mut self, name: String, context: &str) -> ParseResult<()> {
        let variables = std::mem::replace(&mut self.variables, vec!["$".to_owned()]);
        let loops = std::mem::take(&mut self.loops);
        let at = self.action_at;
        let body = self.body(false, context);
        self.variables = variables;
        self.loops = loops;
        let (body, _) = body?;
        let template = Template { name, source: self.source.clone(), body };
        match self.defined.iter().position(|other| other.name == template.name) {
            None => self.defined.push(template),
            Some(other) if self.defined[other].is_empty() => self.defined[other] = template,
            Some(_) if template.is_empty() => {}
            Some(_) => {
                let cause = format!("template: multiple definition of template {}", quote(&template.name));
                return self.error(at, cause);
            }
        }
        Ok(())
    }

    fn pipeline(&mut self, context: &str, end: &TokenKind) -> ParseResult<Pipeline> {
        let at = self.peek(0).at;
        let (variables, assigns) = self.declarations(context)?;
        let mut commands = Vec::new();
        loop {
            let token = self.peek(0).clone();
            if token.kind == *end {
                self.next();
                break;
            }
            if !starts_operand(&token) {
                return self.unexpected(&token, context);
            }
            commands.push(self.command()?);
            let stage = commands.len();
            let first = &commands[stage - 1].words[0];
            let is_value = matches!(
                first.term,
                OperandTerm::Bool(_)
                    | OperandTerm::Dot
                    | OperandTerm::Nil
                    | OperandTerm::Number(_)
                    | OperandTerm::String(..)
            );
            if stage > 1 && is_value {
                return self.error(first.at, format!("non executable command in pipeline stage {stage}"));
            }
        }
        if commands.is_empty() {
            return self.error(at, format!("missing value for {context}"));
        }
        Ok(Pipeline { at, variables, assigns, commands })
    }

    /// Reads `$x :=`, `$x =`, and for `range` also `$i, $x :=`.
    fn declarations(&mut self, context: &str) -> ParseResult<(Vec<String>, bool)> {
        let mut variables = Vec::new();
        while self.peek(0).kind == TokenKind::Variable {
            let after = self.peek(1).clone();
            let is_comma = after.kind == TokenKind::Sign && after.text == ",";
            if !is_comma && !matches!(after.kind, TokenKind::Assign | TokenKind::Declare) {
                break;
            }
            let name = self.next().text.to_owned();
            self.next();
            self.variables.push(name.clone());
            variables.push(name);
            if !is_comma {
                return Ok((variables, after.kind == TokenKind::Assign));
            }
            if context != "range" || variables.len() == 2 {
                return self.error(after.at, format!("too many declarations in {context}"));
            }
            if !matches!(self.peek(0).kind, TokenKind::Variable | TokenKind::Close | TokenKind::CloseParen) {
                return self.error(after.at, "range can only initialize variables");
            }
        }
        Ok((variables, false))
    }

    fn command(&mut self) -> ParseResult<PipelineCommand> {
        let at = self.peek(0).at;
        let mut words = Vec::new();
        loop {
            words.push(self.operand()?);
            let token = self.peek(0).clone();
            match token.kind {
                TokenKind::Close | TokenKind::CloseParen => break,
                TokenKind::Pipe => {
                    self.next();
                    break;
                }
                _ if token.after_space && starts_operand(&token) => {}
                _ => return self.unexpected(&token, "operand"),
            }
        }
        Ok(PipelineCommand { at, words })
    }

    /// Reads a term and the fields that follow it without a space.
    fn operand(&mut self) -> ParseResult<CommandOperand> {
        let mut operand = self.term()?;
        let at = self.peek(0).at;
        let mut fields = Vec::new();
        while self.peek(0).kind == TokenKind::Field && !self.peek(0).after_space {
            fields.push(self.next().text[1..].to_owned());
        }
        if fields.is_empty() {
            return Ok(operand);
        }
        match &mut operand.term {
            OperandTerm::Fields(names) | OperandTerm::Variable(_, names) => names.append(&mut fields),
            OperandTerm::Bool(_)
            | OperandTerm::String(..)
            | OperandTerm::Number(_)
            | OperandTerm::Nil
            | OperandTerm::Dot => {
                let cause = format!("unexpected . after term {}", quote(&operand.to_string()));
                return self.error(at, cause);
            }
            _ => return Ok(CommandOperand { at, term: OperandTerm::Chain(Box::new(operand), fields) }),
        }
        Ok(CommandOperand { at, ..operand })
    }

    fn term(&mut self) -> ParseResult<CommandOperand> {
        let token = self.next();
        let mut at = token.at;
        let text = token.text;
        let number = |number: Result<NumberLiteral, literal::NumberError>| {
            number.map(OperandTerm::Number).map_err(|cause| self.source.error(token.at, cause.to_string()))
        };
        let term = match &token.kind {
            TokenKind::Identifier if self.library.find(text).is_some() => {
                OperandTerm::Function(text.to_owned())
            }
            TokenKind::Identifier => return self.error(at, format!("function {} not defined", quote(text))),
            TokenKind::Keyword if text == "." => OperandTerm::Dot,
            TokenKind::Keyword => OperandTerm::Nil,
            TokenKind::Variable if self.variables.iter().any(|name| name == text) => {
                OperandTerm::Variable(text.to_owned(), Vec::new())
            }
            TokenKind::Variable => return self.error(at, format!("undefined variable {}", quote(text))),
            TokenKind::Field => OperandTerm::Fields(vec![text[1..].to_owned()]),
            TokenKind::Bool => OperandTerm::Bool(text == "true"),
            TokenKind::Number => number(NumberLiteral::parse(text))?,
            TokenKind::Character => number(NumberLiteral::parse_character(text))?,
            TokenKind::String | TokenKind::RawString => match literal::unquote(text) {
                Some(value) => OperandTerm::String(text.to_owned(), value),
                None => return self.error(at, "invalid syntax"),
            },
            _ => {
                let context = "parenthesized pipeline";
                let pipeline = self.deeper(at, |parser| parser.pipeline(context, &TokenKind::CloseParen))?;
                at = pipeline.at;
                OperandTerm::Pipeline(pipeline)
            }
        };
        Ok(CommandOperand { at, term })
    }
}

fn starts_operand(token: &TemplateToken<'_>) -> bool {
    match token.kind {
        TokenKind::Keyword => matches!(token.text, "." | "nil"),
        TokenKind::Bool
        | TokenKind::Character
        | TokenKind::Field
        | TokenKind::Identifier
        | TokenKind::Number
        | TokenKind::OpenParen
        | TokenKind::RawString
        | TokenKind::String
        | TokenKind::Variable => true,
        _ => false,
    }
}
