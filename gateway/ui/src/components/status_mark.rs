//! The icons for success, warning and failure. Each has its own shape, so that colour is never the only signal.

use askama::Template;

use super::Prose;
use crate::error::PageError;

/// A status icon. The variants are ordered by urgency. Screen readers skip the icon, so the text next to it must carry
/// the same information.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Template)]
#[template(path = "components/sign.html")]
pub enum Sign {
    /// A failure that makes pulls fail right now.
    Bad,
    /// A warning: the operator should look into it today.
    Warn,
    Well,
    /// Marks a step of a pull where nothing was found, for example because an upstream lacks the image.
    No,
    /// Marks a step in a list that has not been carried out yet.
    Waiting,
    /// A neutral step that neither succeeded nor failed.
    Dot,
}

/// A status text. Only a warning or a failure gets a colour and an icon.
#[derive(Debug, Clone, Template)]
#[template(
    ext = "html",
    source = r#"{% match sign %}
        {%- when Sign::Bad %}<span class="state bad">{{ sign }}<span>{{ Prose::verbatim(text.as_str()) }}</span></span>
        {%- when Sign::Warn %}<span class="state warn">{{ sign }}<span>{{ Prose::verbatim(text.as_str()) }}</span></span>
        {%- else %}<span class="dim">{{ Prose::verbatim(text.as_str()) }}</span>
        {%- endmatch %}"#
)]
pub struct State {
    pub sign: Sign,
    pub text: String,
}

impl State {
    pub fn new(sign: Sign, text: impl ToString) -> Self {
        Self { sign, text: text.to_string() }
    }
}

/// A short status next to a title or in a table, such as "Recalled". Its colour follows from the sign.
#[derive(Debug, Clone, Template)]
#[template(
    ext = "html",
    source = r#"{% match sign %}
        {%- when Sign::Bad %}<span class="badge bad">{{ sign }}{{ text }}</span>
        {%- when Sign::Warn %}<span class="badge warn">{{ sign }}{{ text }}</span>
        {%- when Sign::Well %}<span class="badge well">{{ text }}</span>
        {%- else %}<span class="badge">{{ text }}</span>
        {%- endmatch %}"#
)]
pub struct Badge {
    pub sign: Sign,
    pub text: String,
}

impl Badge {
    pub fn new(sign: Sign, text: impl ToString) -> Self {
        Self { sign, text: text.to_string() }
    }
}

/// Replaces a section whose data could not be read. The rest of the page is still shown.
#[derive(Template)]
#[template(
    ext = "html",
    source = r#"<div class="state-box stack"><p><span class="state warn">{{ Sign::Warn }}This section could not be loaded.</span></p>
<p class="dim">{{ self.0.sentence() }}</p><p><a class="button" href="">Try again</a></p></div>"#
)]
pub struct Unavailable<'a>(pub &'a PageError);

html_safe!(Badge, Sign, State, Unavailable<'_>);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_in_a_warning_is_shown_as_code() {
        let html = State::new(Sign::Warn, "Run `a <b>` first.").to_string();
        assert!(html.contains("Run <code>a &#60;b&#62;</code> first."), "{html}");
    }
}
