//! The marks for well, warning and failure. Colour never stands alone: each has its own shape.

use askama::Template;

use crate::error::PageError;

/// Ordered by urgency. Assistive technology skips it, so words beside it have to say the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Template)]
#[template(path = "components/sign.html")]
pub enum Sign {
    /// Pulls fail now.
    Bad,
    /// Needs attention today.
    Warn,
    Well,
    /// A step that found nothing.
    No,
    /// A step that was not taken yet.
    Waiting,
    /// A step without a verdict.
    Dot,
}

/// A state in words. Only a problem has a colour and a sign.
#[derive(Debug, Clone, Template)]
#[template(
    ext = "html",
    source = r#"{% match sign %}
        {%- when Sign::Bad %}<span class="state bad">{{ sign }}{{ text }}</span>
        {%- when Sign::Warn %}<span class="state warn">{{ sign }}{{ text }}</span>
        {%- else %}<span class="dim">{{ text }}</span>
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

/// Replaces a section whose data could not be read. The rest of the page stands.
#[derive(Template)]
#[template(
    ext = "html",
    source = r#"<div class="state-box stack"><p><span class="state warn">{{ Sign::Warn }}This part cannot be shown now.</span></p>
<p class="dim">{{ self.0.sentence() }}</p><p><a class="button" href="">Try again</a></p></div>"#
)]
pub struct Unavailable<'a>(pub &'a PageError);

html_safe!(Sign, State, Unavailable<'_>);
