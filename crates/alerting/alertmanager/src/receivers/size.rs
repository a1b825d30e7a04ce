//! Fits a message into a service's size limit: lists fewer alerts, and says how many were left out.
//!
//! A text is cut only if it is too long with a single alert, since a cut may break its markup.

use super::{ReceiverInput, TemplateRenderer};
use crate::MessageError;
use crate::message::to_json;

/// The most that a service takes.
#[derive(Clone, Copy, Debug)]
pub(super) enum SizeLimit {
    /// Units of UTF-16, in which some services count: an emoji is two.
    Characters(usize),
    /// Bytes of UTF-8.
    Bytes(usize),
    /// Bytes as a JSON string, with its escapes.
    JsonBytes(usize),
}

/// How a template is rendered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TextMarkup {
    Plain,
    Html,
}

/// A text within its limit.
pub(super) struct FittedText {
    pub(super) text: String,
    /// Whether the template's markup is whole: the text is neither cut nor the default.
    pub(super) is_intact: bool,
}

/// The result of listing fewer alerts.
pub(super) enum AlertsFit<T> {
    Fits(T),
    /// Even this, with a single alert, is too large.
    TooLarge(T),
    /// A template fails.
    Failed,
}

impl SizeLimit {
    fn allows(self, text: &str) -> bool {
        match self {
            Self::Characters(limit) => text.encode_utf16().count() <= limit,
            Self::Bytes(limit) => text.len() <= limit,
            Self::JsonBytes(limit) => to_json(&text).len() <= limit,
        }
    }

    /// Returns the longest start of a text that fits with an ellipsis and an ending.
    fn cut(self, text: &str, ending: &str, markup: TextMarkup) -> String {
        let text = if markup == TextMarkup::Html { &without_tags(text) } else { text };
        let up_to = |end: usize| {
            let start = &text[..end];
            let half_entity =
                start.rfind('&').filter(|at| markup == TextMarkup::Html && !start[*at..].contains(';'));
            format!("{}…{ending}", &start[..half_entity.unwrap_or(end)])
        };
        let ends: Vec<usize> = text.char_indices().map(|(at, _)| at).chain([text.len()]).collect();
        let fitting = ends.partition_point(|end| self.allows(&up_to(*end)));
        up_to(ends[fitting.saturating_sub(1)])
    }

    /// Cuts a plain text if it is too long.
    pub(super) fn shorten(self, text: String) -> String {
        if self.allows(&text) { text } else { self.cut(&text, "", TextMarkup::Plain) }
    }
}

impl TextMarkup {
    fn render(self, renderer: &dyn TemplateRenderer, template: &str) -> Result<String, MessageError> {
        match self {
            Self::Plain => renderer.text(template),
            Self::Html => renderer.html(template),
        }
    }
}

impl ReceiverInput<'_> {
    /// Renders a plain text that may list alerts, within a limit; `default` if the template fails.
    pub(super) fn body(&self, template: &str, default: &str, limit: SizeLimit) -> String {
        self.fitted(template, default, limit, TextMarkup::Plain).text
    }

    /// As [`Self::body`], for a text with markup.
    pub(super) fn fitted(
        &self,
        template: &str,
        default: &str,
        limit: SizeLimit,
        markup: TextMarkup,
    ) -> FittedText {
        if let Some(fitted) = self.fit(self.renderer, template, limit, markup) {
            return fitted;
        }
        // Trials report no failures, so this run reports it.
        drop(markup.render(self.renderer, template));
        let default = self.fit(&*self.renderer.builtin(), default, limit, markup);
        FittedText { text: default.map(|default| default.text).unwrap_or_default(), is_intact: false }
    }

    /// Returns `None` if the template fails.
    fn fit(
        &self,
        renderer: &dyn TemplateRenderer,
        template: &str,
        limit: SizeLimit,
        markup: TextMarkup,
    ) -> Option<FittedText> {
        let render = |alerts| markup.render(&*renderer.trial(alerts), template);
        let ending = |alerts| self.left_out(alerts).map(|note| format!("\n\n{note}")).unwrap_or_default();
        let make = |alerts| render(alerts).map(|text| (text, ending(alerts)));
        match self.most_alerts(make, |(text, ending)| limit.allows(&format!("{text}{ending}"))) {
            AlertsFit::Fits((text, ending)) => Some(FittedText { text: text + &ending, is_intact: true }),
            AlertsFit::TooLarge((text, ending)) => {
                let lists_alerts = !render(usize::MAX).is_ok_and(|all| all == text);
                let ending = if lists_alerts { &ending } else { "" };
                Some(FittedText { text: limit.cut(&text, ending, markup), is_intact: false })
            }
            AlertsFit::Failed => None,
        }
    }

    /// Finds what `make` returns for the largest number of alerts that fits.
    ///
    /// With all alerts a template may fail only because it exceeds the limits of the engine, which are above those of the
    /// services. It is at fault only if it fails before it is too large.
    pub(super) fn most_alerts<T>(
        &self,
        make: impl Fn(usize) -> Result<T, MessageError>,
        fits: impl Fn(&T) -> bool,
    ) -> AlertsFit<T> {
        let mut too_many = self.message.alerts.len();
        let mut unfit = match make(too_many) {
            Ok(all) if fits(&all) => return AlertsFit::Fits(all),
            other => other,
        };
        let mut count = 0;
        let mut best = None;
        while count + 1 < too_many {
            // Doubles before it bisects: few alerts fit, and many are slow to render.
            let tried = (2 * count).clamp(count + 1, count.midpoint(too_many));
            match make(tried) {
                Ok(made) if fits(&made) => {
                    count = tried;
                    best = Some(made);
                }
                other => {
                    too_many = tried;
                    unfit = other;
                }
            }
        }
        match (unfit, best) {
            (Err(_), _) => AlertsFit::Failed,
            (Ok(_), Some(best)) => AlertsFit::Fits(best),
            (Ok(single), None) => AlertsFit::TooLarge(single),
        }
    }

    /// Returns the note for a message that lists only so many alerts. None of its characters is special in any markup.
    pub(super) fn left_out(&self, listed: usize) -> Option<String> {
        let all = self.message.alerts.len();
        (listed < all).then(|| format!("{} of {all} alerts left out to fit the size limit", all - listed))
    }
}

fn without_tags(html: &str) -> String {
    let mut parts = html.split('<');
    let first = parts.next();
    first.into_iter().chain(parts.map(|part| part.split_once('>').map_or("", |(_, text)| text))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cuts_leave_whole_characters_and_entities() {
        assert_eq!(SizeLimit::Characters(4).shorten("abcd".to_owned()), "abcd");
        assert_eq!(SizeLimit::Characters(4).shorten("a🔥🔥".to_owned()), "a🔥…");
        assert_eq!(SizeLimit::Bytes(6).shorten("üüüü".to_owned()), "ü…");
        assert_eq!(SizeLimit::JsonBytes(14).shorten("a<<<".to_owned()), "a<…");
        assert_eq!(SizeLimit::Characters(8).cut("<b>ab</b>c&amp;d", "!", TextMarkup::Html), "abc…!");
    }
}
