//! Components that show an image name, a command with a copy button, or a message from the API.

use askama::Template;

use crate::fields::escape;
use crate::format::{sentence, short_id};

/// An image name as HTML: the path in grey, its last segment in bold, then the tag. A digest is shortened to 12 digits.
#[derive(Template)]
#[template(
    ext = "html",
    source = r#"{% if let Some(link) = link %}<a class="ref" href="{{ link }}">{% else %}<span class="ref">{% endif -%}
        <i>{{ path }}</i><wbr><b>{{ name }}</b>{{ reference }}
        {%- if link.is_some() %}</a>{% else %}</span>{% endif %}"#
)]
pub struct ImageName {
    whole: String,
    path: String,
    name: String,
    reference: String,
    link: Option<String>,
}

impl ImageName {
    /// Takes a repository, with or without `:tag` or `@digest`.
    pub fn new(image: impl AsRef<str>) -> Self {
        let whole = image.as_ref();
        let (path, last) = whole.split_at(whole.rfind('/').map_or(0, |slash| slash + 1));
        let (name, reference) = last.split_at(last.find([':', '@']).unwrap_or(last.len()));
        let reference =
            if reference.starts_with('@') { format!("@{}", short_id(reference)) } else { reference.to_owned() };
        Self { whole: whole.to_owned(), path: path.to_owned(), name: name.to_owned(), reference, link: None }
    }

    /// The URL of the image's page in the web interface. If `registry` is `None`, that page chooses a registry itself.
    pub fn address(image: &str, registry: Option<u64>) -> String {
        // `..` is escaped, because clients can request any image name, and a browser would resolve `..` in the link.
        let path = escape(image).replace("..", "%252E%252E");
        let query = registry.map(|id| format!("?registry={id}")).unwrap_or_default();
        format!("/ui/images/{path}{query}")
    }

    /// Links the name to the image's page.
    #[must_use]
    pub fn linked(self, registry: Option<u64>) -> Self {
        Self { link: Some(Self::address(&self.whole, registry)), ..self }
    }
}

/// A code block with a "Copy" button, for a command or the content of a file. Long lines wrap instead of scrolling.
#[derive(Template)]
#[template(
    ext = "html",
    source = r#"<div class="cmd"><pre>{{ self.0 }}</pre><button type="button" class="quiet" data-copy>Copy</button></div>"#
)]
pub struct Command(String);

impl Command {
    pub fn new(text: impl ToString) -> Self {
        Self(text.to_string())
    }
}

/// A message from the API, rendered as HTML. Text in backticks becomes `<code>`.
#[derive(Template)]
#[template(
    ext = "html",
    source = r#"{% for part in self.0.split('`') %}{% if loop.index % 2 == 0 %}<code>{{ part }}</code>{% else %}{{ part }}{% endif %}{% endfor %}"#
)]
pub struct Prose(String);

impl Prose {
    pub fn new(text: impl AsRef<str>) -> Self {
        Self(sentence(text.as_ref()))
    }

    /// Takes the text as it is, without capitalising it or adding a full stop.
    pub fn verbatim(text: impl AsRef<str>) -> Self {
        Self(text.as_ref().to_owned())
    }
}

html_safe!(ImageName, Command, Prose);
