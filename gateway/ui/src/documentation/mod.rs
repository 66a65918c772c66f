//! Serves the pages of `docs/`, which are part of the program. They need no sign-in, because people who only pull may
//! have no token. An address is the path of the Markdown file.

mod search;
pub mod tour;

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use askama::Template;
use axum::response::{IntoResponse as _, Redirect};
use axum::routing::get;
use axum::{Extension, Router};
use http::header::CONTENT_TYPE;
use include_dir::{Dir, include_dir};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd, html};
use url::{Position, Url};

use crate::browser::Browser;
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format::counted;
use crate::layout;
use crate::visit::Visit;

const PREFIX: &str = "/ui/docs/";
const SEARCH: &str = "/ui/docs/search";

static FILES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../../docs");

/// The pages at the top of the repository to which the manual refers.
const TOP_PAGES: [(&str, &str); 2] = [
    ("SECURITY.md", include_str!("../../../../SECURITY.md")),
    ("CHANGELOG.md", include_str!("../../../../CHANGELOG.md")),
];

static PAGES: LazyLock<HashMap<&Path, Page>> = LazyLock::new(|| {
    let of_manual = markdown_files().map(|(path, text)| (path, Page::new(&format!("docs/{}", path.display()), text)));
    of_manual.chain(TOP_PAGES.map(|(name, text)| (Path::new(name), Page::new(name, text)))).collect()
});

#[derive(Template)]
#[template(path = "documentation.html")]
struct Page {
    title: String,
    html: String,
}

#[derive(Template)]
#[template(path = "documentation_search.html")]
struct ResultsPage {
    query: String,
    summary: String,
    hits: Vec<search::Hit>,
}

pub fn routes() -> Router {
    let start = get(|| async { Redirect::to("/ui/docs/README.md") });
    Router::new()
        .route("/ui/docs", start.clone())
        .route(PREFIX, start)
        .route(SEARCH, get(show_results))
        .route("/ui/docs/{*path}", get(show))
}

async fn show(Extension(browser): Extension<Arc<Browser>>, visit: Result<Visit>) -> Result {
    let path = Path::new(browser.uri.path().trim_start_matches(PREFIX));
    if path.starts_with("images")
        && let Some(image) = FILES.get_file(path)
    {
        let is_drawing = path.extension().is_some_and(|extension| extension == "svg");
        let media_type = if is_drawing { "image/svg+xml" } else { "image/png" };
        return Ok(([(CONTENT_TYPE, media_type)], image.contents()).into_response());
    }

    let page = PAGES.get(path).ok_or_else(PageError::not_found)?;
    layout::render(&browser, visit.as_ref().ok().map(|visit| &visit.caller), &page.title, page)
}

/// The URL that searches the manual for `text`. `None` if the text is empty or too long to be a query.
pub fn search_address(text: &str) -> Option<String> {
    (1..=search::QUERY_MAX).contains(&text.len()).then(|| Fields::of("q", text).link(SEARCH))
}

async fn show_results(Extension(browser): Extension<Arc<Browser>>, visit: Result<Visit>) -> Result {
    let query: String = browser.query.text("q").chars().take(search::QUERY_MAX).collect();
    let text = query.clone();
    let results = tokio::task::spawn_blocking(move || search::search(&text)).await.map_err(PageError::internal)?;

    let found = format!("Found {} for “{query}”.", counted(results.total as u64, "section"));
    let summary = match results.hits.len() {
        0 if query.is_empty() => "Search the guides and the reference for this version of Roadstead.".to_owned(),
        0 => format!("No section matches “{query}”. Try fewer or different words."),
        shown if shown < results.total => format!("{found} Showing the best {shown}."),
        _ => found,
    };

    let page = ResultsPage { query, summary, hits: results.hits };
    layout::render(&browser, visit.as_ref().ok().map(|visit| &visit.caller), "Documentation search", &page)
}

/// The path and the Markdown of every page.
fn markdown_files() -> impl Iterator<Item = (&'static Path, &'static str)> {
    let files = FILES.dirs().flat_map(Dir::files).chain(FILES.files()).filter(|file| is_page(file.path()));
    files.filter_map(|file| Some((file.path(), file.contents_utf8()?)))
}

fn is_page(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

/// Where a link leads.
enum Target {
    Address(String),
    /// A file that is not served, with its path in the repository.
    Source(String),
}

impl Target {
    /// `from` is the path of the link's page in the repository.
    fn of(from: &str, link: &str) -> Self {
        let resolved = Url::parse(&format!("file:///{from}")).and_then(|page| page.join(link)).ok();
        let Some(url) = resolved.filter(|url| url.scheme() == "file") else { return Self::Address(link.to_owned()) };

        let path = url.path().trim_start_matches('/');
        let at_top = TOP_PAGES.iter().any(|(name, _)| *name == path).then_some(path);
        match path.strip_prefix("docs/").filter(|page| is_page(Path::new(page))).or(at_top) {
            Some(page) => Self::Address(format!("{PREFIX}{page}{}", &url[Position::AfterPath..])),
            None => Self::Source(path.to_owned()),
        }
    }
}

/// The anchor that GitHub and mdBook give to a heading.
fn anchor(title: &str) -> String {
    title.to_lowercase().replace(' ', "-").replace(|char: char| !char.is_alphanumeric() && !"-_".contains(char), "")
}

/// Renders `text` so that no line ends inside an option such as `--owns`. Browsers otherwise break after any hyphen.
fn with_whole_options(text: &str) -> Vec<Event<'static>> {
    let is_separator = |char: char| !char.is_ascii_alphanumeric() && char != '-';
    let mut events = Vec::new();
    for mut piece in text.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        if word.strip_prefix("--").is_some_and(|name| name.starts_with(char::is_alphabetic)) {
            events.push(Event::Html(format!(r#"<span class="nowrap">{word}</span>"#).into()));
            piece = &piece[word.len()..];
        }
        events.push(Event::Text(piece.to_owned().into()));
    }
    events
}

impl Page {
    fn new(path: &str, markdown: &str) -> Self {
        let mut parsed = Parser::new_ext(markdown, Options::ENABLE_TABLES);
        let mut events = Vec::new();
        let mut titles = Vec::new();
        let mut source_file = None;
        while let Some(event) = parsed.next() {
            match event {
                Event::Start(Tag::Heading { level, classes, attrs, .. }) => {
                    let content: Vec<_> =
                        parsed.by_ref().take_while(|event| !matches!(event, Event::End(TagEnd::Heading(_)))).collect();
                    let texts = content.iter().filter_map(|event| match event {
                        Event::Text(text) | Event::Code(text) => Some(&**text),
                        _ => None,
                    });
                    let title: String = texts.collect();

                    events.push(Event::Start(Tag::Heading { level, id: Some(anchor(&title).into()), classes, attrs }));
                    events.extend(content.into_iter().chain([Event::End(TagEnd::Heading(level))]));
                    titles.push(title);
                }
                // A link's title can name a page of this interface, which then replaces the link's target. Elsewhere,
                // such as on GitHub, there is no interface, and the link leads to that page's documentation.
                Event::Start(Tag::Link { link_type, title, id, .. }) if title.starts_with("/ui/") => {
                    events.push(Event::Start(Tag::Link { link_type, dest_url: title, title: "".into(), id }));
                }
                Event::Start(Tag::Link { link_type, dest_url, title, id }) => match Target::of(path, &dest_url) {
                    Target::Address(address) => {
                        events.push(Event::Start(Tag::Link { link_type, dest_url: address.into(), title, id }));
                    }
                    Target::Source(file) => source_file = Some(file),
                },
                Event::End(TagEnd::Link) => match source_file.take() {
                    Some(file) if matches!(events.last(), Some(Event::Text(text) | Event::Code(text)) if **text == file) =>
                        {}
                    Some(file) => events.extend([
                        Event::Text(" (".into()),
                        Event::Code(file.into()),
                        Event::Text(" in the source)".into()),
                    ]),
                    None => events.push(event),
                },
                // A wide table scrolls by itself on a phone. `tabindex` lets keyboard users scroll it.
                Event::Start(Tag::Table(_)) => {
                    events.extend([Event::Html(r#"<div class="table" tabindex="0">"#.into()), event]);
                }
                Event::End(TagEnd::Table) => events.extend([event, Event::Html("</div>".into())]),
                Event::Text(text) if text.contains("--") => events.extend(with_whole_options(&text)),
                Event::Code(text) if text.contains("--") => {
                    events.push(Event::Html("<code>".into()));
                    events.extend(with_whole_options(&text));
                    events.push(Event::Html("</code>".into()));
                }
                // The only HTML in the pages is comments.
                Event::Html(_) => {}
                Event::InlineHtml(text) => events.push(Event::Text(text)),
                event => events.push(event),
            }
        }

        let mut html = String::new();
        html::push_html(&mut html, events.into_iter());
        Self { title: titles.into_iter().next().unwrap_or_default(), html }
    }
}
