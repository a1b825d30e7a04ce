//! Lists of mail addresses: all that Go's `net/mail` takes, with names, comments, groups and empty items (RFC 5322, 3.4).
//!
//! Only the addresses are needed, so names are not checked.

use std::net::IpAddr;
use std::str::Chars;

use crate::MessageError;

/// Returns the addresses of a list such as `A Person <a@example.org>, b@example.org (on call),`; at least one.
pub(super) fn parse(list: &str) -> Result<Vec<String>, MessageError> {
    let to_error = |reason: &'static str| MessageError::AddressList(list.to_owned(), reason);
    let mut items = Vec::new();
    let mut item = String::new();
    let mut in_brackets = None;
    let mut rest = list.chars();
    while let Some(c) = rest.next() {
        match c {
            '"' => item += &quoted(&mut rest).ok_or_else(|| to_error("a quote is not closed"))?,
            '(' => skip_comment(&mut rest).ok_or_else(|| to_error("a parenthesis is not closed"))?,
            '<' => item.clear(),
            '>' => {
                if in_brackets.replace(std::mem::take(&mut item)).is_some() {
                    return Err(to_error("a comma is missing"));
                }
            }
            // What came before is the name of a group, unless this is within an IPv6 address.
            ':' if !item.contains("@[") => item.clear(),
            ',' | ';' => {
                let bare = std::mem::take(&mut item);
                items.push(in_brackets.take().unwrap_or(bare));
            }
            c => item.push(c),
        }
    }
    items.push(in_brackets.unwrap_or(item));
    let items = items.iter().map(|item| item.trim()).filter(|item| !item.is_empty());
    let checked = items.map(|item| address(item).ok_or_else(|| MessageError::Address(item.to_owned())));
    let addresses: Vec<String> = checked.collect::<Result<_, _>>()?;
    if addresses.is_empty() { Err(to_error("it is empty")) } else { Ok(addresses) }
}

/// Reads up to the closing quote, and returns the text with both quotes.
fn quoted(rest: &mut Chars<'_>) -> Option<String> {
    let mut text = String::from('"');
    loop {
        let c = rest.next()?;
        text.push(c);
        match c {
            '"' => return Some(text),
            '\\' => text.push(rest.next()?),
            _ => {}
        }
    }
}

/// Reads up to the end of a comment, which may contain others.
fn skip_comment(rest: &mut Chars<'_>) -> Option<()> {
    let mut open = 1_usize;
    while open > 0 {
        match rest.next()? {
            '(' => open += 1,
            ')' => open -= 1,
            '\\' => drop(rest.next()),
            _ => {}
        }
    }
    Some(())
}

/// Returns an address as SMTP writes it. It has no control character, so it cannot end a command.
fn address(text: &str) -> Option<String> {
    let (user, domain) = text.rsplit_once('@')?;
    let domain = domain.trim_start();
    let is_quoted = user
        .strip_prefix('"')
        .is_some_and(|rest| rest.len() > 1 && quoted(&mut rest.chars()).is_some_and(|quoted| quoted == user));
    let literal = domain.strip_prefix('[').and_then(|domain| domain.strip_suffix(']'));
    let is_literal = literal.is_some_and(|ip| ip.trim_start_matches("IPv6:").parse::<IpAddr>().is_ok());
    let is_valid = (is_quoted || is_dotted(user)) && (is_literal || is_dotted(domain));
    let address = format!("{user}@{domain}");
    (is_valid && !address.contains(char::is_control)).then_some(address)
}

/// Returns whether a text consists of words with single dots between them.
fn is_dotted(text: &str) -> bool {
    let is_special = |c: char| c.is_whitespace() || "()<>[]:;@\\,\"".contains(c);
    text.split('.').all(|word| !word.is_empty() && !word.contains(is_special))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_that_go_takes() {
        for (list, expected) in [
            ("a@b", "a@b"),
            (r#""Last, \"First\" <x>" <a@b>, c@d"#, "a@b c@d"),
            ("a@b,", "a@b"),
            (" , a@b,, ,c@d , ", "a@b c@d"),
            ("a@b (on call, (really) <x@y>), Ops (night) <c@d> (too)", "a@b c@d"),
            ("Team: a@b, C <c@d>;, nobody:;, e@f", "a@b c@d e@f"),
            (r#""a b"@c, <"d@e"@f>"#, r#""a b"@c "d@e"@f"#),
            ("a@[127.0.0.1], b@[::1]", "a@[127.0.0.1] b@[::1]"),
            ("Jörg <jörg@bücher.example>, =?utf-8?q?J=C3=B6rg?= <a+b@ c_d>", "jörg@bücher.example a+b@c_d"),
        ] {
            assert_eq!(parse(list).map(|found| found.join(" ")).as_deref(), Ok(expected), "{list}");
        }
    }

    #[test]
    fn lists_that_go_refuses() {
        let lists = [
            "",
            ",",
            "a",
            "a b@c",
            "<>",
            "a@b c@d",
            "<a@b> <c@d>",
            "a..b@c",
            "a@",
            "a@b (",
            "\"a@b",
            "a@[b]",
        ];
        for list in lists.into_iter().chain(["\"a\r\nDATA\"@b", "\"\"@b"]) {
            assert!(parse(list).is_err(), "{list}");
        }
    }
}
