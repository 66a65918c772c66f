//! The global search. It finds pages, registries, upstreams and images, who pulled a digest or a vulnerable image,
//! and the cause of a pasted error message.

use askama::Template;
use axum::Router;
use axum::response::{Html, IntoResponse as _, Redirect};
use axum::routing::get;
use roadstead_api::{FullRegistry, FullUpstream, Image, ImageQuery, PullersQuery, PullersSubject, v1};
use roadstead_proto::image::name::Reference;
use roadstead_proto::image_reference::{ImageReference, with_reference};
use roadstead_proto::records::story::search_terms::is_request_id;
use serde_json::json;

use super::images::{self, SharedImages};
use super::{settings, why};
use crate::components::ImageName;
use crate::documentation;
use crate::error::Result;
use crate::fields::Fields;
use crate::format::count;
use crate::layout::menu;
use crate::search_text::SearchText;
use crate::visit::Visit;

/// Maximum number of results of one kind.
const HITS_MAX: usize = 6;
/// The title and URL of pages that are not in the menu but can be found by the search.
const OTHER_PAGES: [(&str, &str); 2] =
    [("Why did my pull fail?", "/ui/why"), ("Help, documentation and keyboard shortcuts", "/ui/help")];

/// The link that stands for the diagnosis of the searched text, which it does not contain. The search dialog submits its
/// form instead of following it.
const PASTED: &str = "/ui/why#pasted";
/// A text with more words is not offered as a query for the manual.
const QUERY_WORDS_MAX: usize = 6;

const AUDITORS_ONLY: &str = "Pull history was not searched, because that requires the auditor role. Ask an \
                             auditor or a maintainer to find out whether anyone pulled an affected image.";

pub fn routes() -> Router {
    Router::new().route("/ui/search", get(show).post(show))
}

struct Hit {
    link: String,
    label: String,
    /// Whether the label is the name of an image.
    is_image: bool,
    note: String,
}

impl Hit {
    fn new(link: impl ToString, label: impl ToString, note: &str) -> Self {
        Self { link: link.to_string(), label: label.to_string(), is_image: false, note: note.to_owned() }
    }

    fn image(name: &str, registry: Option<u64>, note: &str) -> Self {
        Self { is_image: true, ..Self::new(ImageName::address(name, registry), name, note) }
    }

    fn cached(image: &Image, reference: Option<&str>) -> Self {
        let name = match reference {
            Some(reference) => with_reference(&image.name, reference),
            None => image.name.clone(),
        };
        Self::image(&name, image.registry_id, &format!("from {}", image.upstream_name))
    }

    fn pullers(subject: &str, label: impl ToString) -> Self {
        Self::new(images::search_address(subject), label, "pull history")
    }

    /// The offer to search the manual. `None` if the text is not suitable as a query.
    fn manual(text: &str) -> Option<Self> {
        let mut words = text.split_whitespace();
        if words.clone().count() > QUERY_WORDS_MAX || !words.all(is_plain_word) {
            return None;
        }

        let link = documentation::search_address(text)?;
        Some(Self::new(link, format!("Search the documentation for “{text}”"), "documentation"))
    }

    fn why(text: &str, label: &str) -> Self {
        Self::new(Fields::of("q", text).link("/ui/why"), label, "failed pulls")
    }
}

#[derive(Default, Template)]
#[template(path = "hits.html")]
struct Hits {
    found: Vec<Hit>,
    /// Suggested actions that are listed in addition to the matches. One example is to search the failed pulls for the
    /// text.
    offers: Vec<Hit>,
    /// Says what was not searched, so that a short or empty list is not mistaken for an all-clear.
    caveat: Option<&'static str>,
}

html_safe!(Hits);

#[derive(Template)]
#[template(path = "search.html")]
struct SearchPage<'a> {
    text: &'a str,
    hits: Hits,
}

/// Whether a word may be put in a URL. It may not if it has the punctuation with which commands, URLs and logs give a
/// password.
fn is_plain_word(word: &str) -> bool {
    !word.starts_with('-') && word.chars().all(|char| char.is_alphanumeric() || "-_./?".contains(char))
}

/// Runs a search. The forms send their text by POST, because a pasted log may contain a secret, and proxies log URLs.
async fn show(visit: Visit) -> Result {
    let pasted = if visit.form.has("q") { visit.form.text("q") } else { visit.query.text("q") };
    let text = why::end_of(pasted);
    let is_name = matches!(SearchText::parse(text), SearchText::Word(word) if is_plain_word(word));
    if visit.form.text("in") == "images" && is_name {
        return Ok(Redirect::to(&Fields::of("q", text).link("/ui/images")).into_response());
    }

    let hits = search(&visit, text).await;

    if visit.is_partial() {
        // The search dialog inserts this response into the current page, where a full error page would not fit. So a
        // failure is rendered as a search result.
        let failed = |_| Hits { offers: vec![Hit::new(PASTED, "The search failed", "see why")], ..Hits::default() };
        let hits = hits.unwrap_or_else(failed);
        return Ok(Html(hits.render()?).into_response());
    }

    let hits = hits?;
    match &hits.found[..] {
        [only] if only.link == PASTED => why::explain(&visit, pasted).await,
        [only] => Ok(Redirect::to(&only.link).into_response()),
        _ => visit.page("Search", &SearchPage { text, hits }),
    }
}

async fn search(visit: &Visit, text: &str) -> Result<Hits> {
    let mut found = match SearchText::parse(text) {
        SearchText::Word("") => pages(visit, ""),
        SearchText::Word(word) => return by_word(visit, word).await,
        SearchText::Image(image) => return by_image(visit, &image).await,
        SearchText::Prose(text) => by_name(visit, text).await?,
        SearchText::Digest(digest) => return by_digest(visit, digest).await,
        SearchText::Finding(id) => return Ok(by_finding(visit, id)),
    };

    if found.is_empty() && (text.contains(char::is_whitespace) || !text.contains(':')) {
        found.push(Hit::new(PASTED, "Explain this error", "failed pulls"));
    }

    Ok(Hits { found, offers: Vec::from_iter(Hit::manual(text)), caveat: None })
}

/// Leads an auditor to who pulled a digest, whether or not it is cached. A reader gets the cached images.
async fn by_digest(visit: &Visit, text: &str) -> Result<Hits> {
    // Request IDs are hexadecimal too.
    let request = is_request_id(text.as_bytes()).then(|| Hit::why(text, "Explain this request"));
    if request.is_some() && is_known_request(visit, text).await {
        return Ok(Hits { found: Vec::from_iter(request), ..Hits::default() });
    }

    if !visit.is_auditor() {
        let digest = text.rsplit('@').next().map(str::to_owned);
        let query = ImageQuery { digest, ..ImageQuery::default() };
        let cached = visit.api.call(v1::LIST_IMAGES.fields(&query).page(1, HITS_MAX)).await?;
        let found = cached.images.iter().map(|image| Hit::cached(image, image.digest.as_deref())).collect();
        let caveat = cached.images.is_empty().then_some(AUDITORS_ONLY);
        return Ok(Hits { found, offers: Vec::from_iter(request), caveat });
    }

    let mut found = vec![Hit::pullers(text, "Who pulled this digest")];
    let is_short = matches!(PullersSubject::of(text), PullersSubject::ShortDigest(_));
    if is_short && request.is_some() {
        let query = PullersQuery { image: Some(text.to_owned()), ..PullersQuery::default() };
        if visit.api.call(v1::SHOW_PULLERS.fields(&query)).await.is_err() {
            found.extend(request);
        }
    }
    Ok(Hits { found, ..Hits::default() })
}

/// Whether `id` identifies a recorded failed or slow request.
async fn is_known_request(visit: &Visit, id: &str) -> bool {
    let why = visit.api.call(v1::WHY.unchecked_fields(json!({ "text": id }))).await;
    let id = id.to_ascii_lowercase();
    why.is_ok_and(|why| why.stories.iter().any(|story| story.request_id.starts_with(&id)))
}

fn by_finding(visit: &Visit, id: &str) -> Hits {
    // A client may choose a request ID that looks like a finding.
    let offers = vec![Hit::why(id, "Search for a request with this ID")];
    if !visit.is_auditor() {
        return Hits { found: Vec::new(), offers, caveat: Some(AUDITORS_ONLY) };
    }
    Hits { found: vec![Hit::pullers(id, format!("Who pulled images with {id}"))], offers, caveat: None }
}

/// Leads to the page of an image. If the reference has a digest, an auditor is led to who pulled it instead.
async fn by_image(visit: &Visit, image: &ImageReference) -> Result<Hits> {
    let page = by_reference(visit, image).await?;
    let Some(digest) = image.reference.as_ref().and_then(Reference::digest).filter(|_| visit.is_auditor()) else {
        return Ok(Hits { found: vec![page], ..Hits::default() });
    };

    let pullers = Hit::pullers(&digest.to_string(), "Who pulled this digest");
    Ok(Hits { found: vec![pullers], offers: vec![page], caveat: None })
}

async fn by_word(visit: &Visit, word: &str) -> Result<Hits> {
    let query = ImageQuery { search: Some(word.to_owned()), ..ImageQuery::default() };
    let cached = visit.api.call(v1::LIST_IMAGES.fields(&query).page(1, HITS_MAX)).await?;

    let mut found = by_name(visit, word).await?;
    found.extend(cached.images.iter().map(|image| Hit::cached(image, None)));
    if cached.matching.all > cached.images.len() as u64 {
        let label = format!("All {} images matching “{word}”", count(cached.matching.all));
        found.push(Hit::new(Fields::of("q", word).link("/ui/images"), label, "list"));
    }

    let shared = SharedImages::read(visit, word).await?;
    for row in shared.rows.iter().take(HITS_MAX) {
        found.push(Hit::image(&row.name, row.usage.registry_id, &format!("from {}", row.upstream)));
    }

    let mut offers: Vec<Hit> = cached.similar.iter().map(|name| Hit::image(name, None, "similar name")).collect();
    if let Ok(image) = word.parse::<ImageReference>() {
        let named = by_reference(visit, &image).await?;
        if found.iter().all(|hit| hit.link != named.link) {
            offers.push(named);
        }
    }
    if found.is_empty() && is_request_id(word.as_bytes()) {
        offers.push(Hit::why(word, "Search for a request with this ID"));
    }
    offers.extend(Hit::manual(word));

    Ok(Hits { found, offers, caveat: None })
}

fn pages(visit: &Visit, lower: &str) -> Vec<Hit> {
    let menu = menu(&visit.caller)
        .into_iter()
        .map(|(label, segments)| Hit::new(format!("/ui/{}", segments[0]), label, "page"));
    let others = OTHER_PAGES.iter().map(|(label, link)| Hit::new(link, label, "page"));
    menu.chain(others).filter(|hit| hit.label.to_lowercase().contains(lower)).collect()
}

/// Finds the pages, registries and upstreams whose name contains `text`.
async fn by_name(visit: &Visit, text: &str) -> Result<Vec<Hit>> {
    let registries = visit.registries().await?;
    let upstreams = visit.upstreams().await?;

    let lower = text.to_lowercase();
    let matches = |hit: &Hit| hit.label.to_lowercase().contains(&lower);
    let registry_hit = |registry: &FullRegistry| {
        Hit::new(format!("/ui/registries/{}", registry.common.id), &registry.common.name, "registry")
    };
    let upstream_hit = |upstream: &FullUpstream| {
        Hit::new(format!("/ui/upstreams/{}", upstream.common.id), &upstream.common.name, "upstream")
    };

    let mut hits = pages(visit, &lower);
    let topics = settings::topics(visit).into_iter();
    hits.extend(topics.map(|topic| Hit::new(topic.path, topic.title, "settings")).filter(matches));
    hits.extend(registries.iter().map(registry_hit).filter(matches).take(HITS_MAX));
    hits.extend(upstreams.iter().map(upstream_hit).filter(matches).take(HITS_MAX));
    Ok(hits)
}

/// The search result for an image reference. It links to the only cached image of that name; `alpine` also finds
/// `library/alpine`. Otherwise it links to the page that predicts what a pull of the name would get.
async fn by_reference(visit: &Visit, image: &ImageReference) -> Result<Hit> {
    let registries = visit.registries().await?;
    let host = image.namespace.as_ref().map(ToString::to_string).unwrap_or_default();
    let mirror = registries.iter().find(|registry| registry.mirrors.contains(&host)).map(|registry| registry.common.id);
    let prefixed = image
        .with_prefix(|prefix| if mirror.is_none() { FullRegistry::with_prefix(&registries, prefix) } else { None });
    let image = prefixed.as_ref().unwrap_or(image);

    let reference = image.reference.as_ref().map(ToString::to_string);
    let name = if host == visit.host() { image.repository.to_string() } else { image.name() };
    let mut cached = images::named(visit, &name, 2).await?.images;
    if image.namespace.is_none()
        && let Some(official) = image.repository.official()
    {
        cached.extend(images::named(visit, official.as_str(), 2).await?.images);
    }

    if let ([only], None) = (&cached[..], image.registry) {
        return Ok(Hit::cached(only, reference.as_deref()));
    }

    let name = match reference {
        Some(reference) => with_reference(&name, &reference),
        None => name,
    };
    Ok(Hit::image(&name, image.registry.map(|id| id.0).or(mirror), "look up image"))
}
