//! The page that lists all cached images, 50 at a time.

use std::collections::HashSet;

use askama::Template;
use axum::response::{IntoResponse as _, Redirect};
use roadstead_api::{Image, ImageCounts, ImageKind, ImageOrder, ImageQuery, Images, v1};

use super::SharedImages;
use crate::components::{Bar, ImageName, Pager, Sign, State};
use crate::error::Result;
use crate::fields::Fields;
use crate::format::{bytes, count, counted};
use crate::search_text::SearchText;
use crate::visit::Visit;

const PATH: &str = "/ui/images";

#[derive(Template)]
#[template(path = "images/list.html")]
struct ListPage<'a> {
    visit: &'a Visit,
    text: &'a str,
    found: &'a Images,
    shared: SharedImages<'a>,
    headline: (String, String),
    /// The label and the address of each filter, and whether it is the current one.
    filters: Vec<(String, String, bool)>,
    order: ImageOrder,
    pager: Pager,
    /// The link to the global search for the same text, which also finds things other than cached images.
    search_link: Option<String>,
}

pub async fn show(visit: Visit) -> Result {
    let text = visit.query.text("q");
    let search = SearchText::parse(text);
    if !text.is_empty() && !matches!(search, SearchText::Word(_)) {
        return Ok(Redirect::to(&Fields::of("q", text).link("/ui/search")).into_response());
    }

    let only = visit.query.parsed("only");
    let order = visit.query.parsed("order").unwrap_or(ImageOrder::Pulls);
    let query = ImageQuery { search: visit.query.optional("q"), only, order_by: Some(order), ..ImageQuery::default() };
    let number = visit.query.parsed("page").unwrap_or(1_u32).max(1) as usize;
    let found = visit.api.call(v1::LIST_IMAGES.fields(&query).page(number, Pager::ROWS)).await?;
    let shared = SharedImages::read(&visit, text).await?;

    let headline = if shared.has_upstreams && found.matching.all == 0 {
        headline_of_shared(&shared, text)
    } else {
        let (answer, mut detail) = headline(&found, text);
        if !shared.rows.is_empty() {
            detail += " Images from shared upstreams are not counted, and follow below.";
        }
        (answer, detail)
    };

    let page = ListPage {
        visit: &visit,
        text,
        found: &found,
        shared,
        headline,
        filters: filters(&visit.query, &found.matching, only),
        order,
        pager: Pager::page(PATH, &visit.query, "page", number_of(&found.matching, only) as usize),
        search_link: (!text.is_empty()).then(|| Fields::of("q", text).link("/ui/search")),
    };
    visit.page("Images", &page)
}

/// Returns the image list's headline and its subtitle. `text` is the search text.
fn headline(found: &Images, text: &str) -> (String, String) {
    let ImageCounts { all, unused, unused_bytes, .. } = found.matching;
    let take = if found.total_images == 1 { "takes" } else { "take" };
    let at_least = if found.is_complete { "" } else { "at least " };
    let total = format!("{} {take} {at_least}{}.", counted(found.total_images, "image"), bytes(found.total_bytes));
    let frees = bytes(unused_bytes);

    match (found.total_images, all, unused) {
        (0, ..) if text.is_empty() => ("No image is cached yet.".to_owned(), String::new()),
        (0, ..) => (format!("No image matches “{text}”."), "Nothing is cached yet.".to_owned()),
        (_, 0, _) => (format!("No image matches “{text}”."), total),
        (_, 1, _) if !text.is_empty() => (format!("1 image matches “{text}”."), format!("In all, {total}")),
        _ if !text.is_empty() => (format!("{} images match “{text}”.", count(all)), format!("In all, {total}")),
        (_, _, 0) => (total, "Each was used in the last 30 days.".to_owned()),
        (_, _, 1) => (total, format!("1 was not used for 30 days. Purging it frees {frees}.")),
        _ => (total, format!("{} were not used for 30 days. Purging them frees {frees}.", count(unused))),
    }
}

/// The headline and subtitle for a group that has no matching image in its own cache, but uses upstreams of other
/// groups. The headline counts the images that the group has pulled through those upstreams.
fn headline_of_shared(shared: &SharedImages<'_>, text: &str) -> (String, String) {
    let repositories: HashSet<_> = shared.rows.iter().map(|row| &row.usage.name).collect();
    let images = match repositories.len() as u64 {
        number if shared.is_cut => format!("at least {}", counted(number, "image")),
        0 => "no image".to_owned(),
        number => counted(number, "image"),
    };
    let matching = if text.is_empty() { String::new() } else { format!(" with “{text}”") };
    (
        format!("Your group pulled {images}{matching} from shared upstreams."),
        "In the last 30 days. What other groups have pulled there is not listed.".to_owned(),
    )
}

fn number_of(counts: &ImageCounts, kind: Option<ImageKind>) -> u64 {
    match kind {
        None => counts.all,
        Some(ImageKind::Hardened) => counts.hardened,
        Some(ImageKind::Replaceable) => counts.replaceable,
        Some(ImageKind::Unused) => counts.unused,
        Some(ImageKind::Failing) => counts.failing,
    }
}

fn filters(query: &Fields, counts: &ImageCounts, current: Option<ImageKind>) -> Vec<(String, String, bool)> {
    let all = [
        ("All", None),
        ("Hardened", Some(ImageKind::Hardened)),
        ("Hardened one exists", Some(ImageKind::Replaceable)),
        ("Unused for 30 days", Some(ImageKind::Unused)),
        ("Failing", Some(ImageKind::Failing)),
    ];

    let mut filters = Vec::new();
    for (label, kind) in all {
        let is_current = kind == current;
        let label = match number_of(counts, kind) {
            0 if is_current => label.to_owned(),
            0 => continue,
            number => format!("{label} {}", count(number)),
        };
        let link = query.clone().with("only", kind.map_or("", ImageKind::name)).with("page", "").link(PATH);
        filters.push((label, link, is_current));
    }
    filters
}

impl ListPage<'_> {
    fn sorted_by(&self, order: &str) -> String {
        self.visit.query.clone().with("order", order).with("page", "").link(PATH)
    }

    fn has_hardened(&self) -> bool {
        self.found.matching.hardened + self.found.matching.replaceable > 0
    }

    /// The image's name as a link to its page. There is no link if no registry uses the image's upstream, because such
    /// an image has no page.
    fn name(&self, image: &Image) -> ImageName {
        let name = ImageName::new(&image.name);
        if image.registry_id.is_some() { name.linked(image.registry_id) } else { name }
    }

    fn failure(&self, image: &Image) -> Option<State> {
        Some(State::new(Sign::Bad, format!("failed {}", self.visit.clock.text(image.failed_at.as_ref()?))))
    }

    fn bar(&self, image: &Image) -> Bar {
        let value = |image: &Image| if self.order == ImageOrder::Bytes { image.bytes } else { image.pulls };
        Bar::compared(value(image), self.found.images.iter().map(value).max().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_headline_counts_all_images_or_those_that_match() {
        for (total_images, all, unused, text, expected) in [
            (0, 0, 0, "", "No image is cached yet. "),
            (1, 1, 0, "", "1 image takes 412 GB. Each was used in the last 30 days."),
            (1284, 1284, 61, "", "1,284 images take 412 GB. 61 were not used for 30 days. Purging them frees 38.0 GB."),
            (9, 2, 0, "py", "2 images match “py”. In all, 9 images take 412 GB."),
            (9, 0, 0, "pyhton", "No image matches “pyhton”. 9 images take 412 GB."),
        ] {
            let matching = ImageCounts { all, unused, unused_bytes: 38_000_000_000, ..ImageCounts::default() };
            let total_bytes = 412_000_000_000;
            let found = Images { total_images, total_bytes, matching, is_complete: true, ..Images::default() };
            let (first, second) = headline(&found, text);
            assert_eq!(format!("{first} {second}").replace('\u{a0}', " "), expected);
        }
    }
}
