//! The page that lists all cached images, 50 at a time.

use std::collections::HashSet;

use askama::Template;
use axum::response::{IntoResponse as _, Redirect};
use roadstead_api::{Image, ImageCounts, ImageKind, ImageOrder, ImageQuery, Images, TagState, v1};

use super::SharedImages;
use super::forecast::near_time;
use super::status::{in_state, withheld_sign};
use crate::components::{Badge, Bar, ImageName, Pager, Sign, State};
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
    summary: String,
    /// The label and the address of each filter, and whether it is the current one.
    filters: Vec<(String, String, bool)>,
    /// The same for the filters by status.
    state_filters: Vec<(String, String, bool)>,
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

    // The page offers one filter at a time, because the API counts the images for each filter separately.
    let only = visit.query.parsed("only").filter(|_| !visit.query.has("status"));
    let order = visit.query.parsed("order").unwrap_or(ImageOrder::Pulls);
    let state: Option<TagState> = visit.query.parsed("status");
    let query =
        ImageQuery { search: visit.query.optional("q"), only, state, order_by: Some(order), ..ImageQuery::default() };
    let number = visit.query.parsed("page").unwrap_or(1_u32).max(1) as usize;
    let found = visit.api.call(v1::LIST_IMAGES.fields(&query).page(number, Pager::ROWS)).await?;
    let shared = SharedImages::read(&visit, text).await?;

    let sentences = if shared.has_upstreams && found.matching.all == 0 {
        summary_of_shared(&shared, text)
    } else if shared.rows.is_empty() {
        summary(&found, text)
    } else {
        summary(&found, text) + " Images from shared upstreams are listed separately below."
    };
    let total = match state {
        Some(state) => number_in(&found, state),
        None => number_of(&found.matching, only),
    };

    let page = ListPage {
        visit: &visit,
        text,
        found: &found,
        shared,
        summary: sentences,
        filters: filters(&visit.query, &found.matching, only, state),
        state_filters: state_filters(&visit.query, &found, state),
        order,
        pager: Pager::page(PATH, &visit.query, "page", total as usize),
        search_link: (!text.is_empty()).then(|| Fields::of("q", text).link("/ui/search")),
    };
    visit.page("Images", &page)
}

/// The sentences below the title. `text` is the search text.
fn summary(found: &Images, text: &str) -> String {
    let ImageCounts { all, unused, unused_bytes, .. } = found.matching;
    let at_least = if found.is_complete { "" } else { "at least " };
    let total =
        format!("The cache holds {at_least}{} ({}).", counted(found.total_images, "image"), bytes(found.total_bytes));

    match (found.total_images, all, unused) {
        (0, ..) => "No images are cached yet.".to_owned(),
        (_, 0, _) if !text.is_empty() => format!("No cached image matches “{text}”. {total}"),
        (_, 1, _) if !text.is_empty() => format!("1 image matches “{text}”. {total}"),
        _ if !text.is_empty() => format!("{} images match “{text}”. {total}", count(all)),
        (_, _, 0) => total,
        _ => format!(
            "{total} Purging the {} unused for 30 days would free {}.",
            counted(unused, "image"),
            bytes(unused_bytes)
        ),
    }
}

/// The summary for a group that has no matching image in its own cache, but uses upstreams of other groups. It counts
/// the images that the group has pulled through those upstreams.
fn summary_of_shared(shared: &SharedImages<'_>, text: &str) -> String {
    let repositories: HashSet<_> = shared.rows.iter().map(|row| &row.usage.name).collect();
    let images = match repositories.len() as u64 {
        number if shared.is_cut => format!("at least {}", counted(number, "image")),
        0 => "no images".to_owned(),
        number => counted(number, "image"),
    };
    let matching = if text.is_empty() { String::new() } else { format!(" matching “{text}”") };
    format!("Your group pulled {images}{matching} from shared upstreams in the last 30 days.")
}

fn number_of(counts: &ImageCounts, kind: Option<ImageKind>) -> u64 {
    match kind {
        None => counts.all,
        Some(ImageKind::Hardened) => counts.hardened,
        Some(ImageKind::Replaceable) => counts.replaceable,
        Some(ImageKind::Unused) => counts.unused,
        Some(ImageKind::Failing) => counts.failing,
        Some(ImageKind::Attachments) => counts.attachments,
    }
}

fn number_in(found: &Images, state: TagState) -> u64 {
    found.states.iter().find(|entry| entry.state == state).map_or(0, |entry| entry.images)
}

/// The URL of the list's first page with one filter, which is the query parameter `name`.
fn filter_link(query: &Fields, name: &str, value: &str) -> String {
    query.clone().with("only", "").with("status", "").with("page", "").with(name, value).link(PATH)
}

fn filters(
    query: &Fields,
    counts: &ImageCounts,
    current: Option<ImageKind>,
    state: Option<TagState>,
) -> Vec<(String, String, bool)> {
    let all = [
        ("All", None),
        ("Hardened", Some(ImageKind::Hardened)),
        ("Hardened alternative available", Some(ImageKind::Replaceable)),
        ("Unused for 30 days", Some(ImageKind::Unused)),
        ("Failed pulls", Some(ImageKind::Failing)),
        ("Signatures only", Some(ImageKind::Attachments)),
    ];

    let mut filters = Vec::new();
    for (label, kind) in all {
        let is_current = kind == current && state.is_none();
        let label = match number_of(counts, kind) {
            0 if is_current => label.to_owned(),
            0 => continue,
            number => format!("{label} {}", count(number)),
        };
        filters.push((label, filter_link(query, "only", kind.map_or("", ImageKind::name)), is_current));
    }
    filters
}

/// One filter for each state other than `Serving` that an image is in.
fn state_filters(query: &Fields, found: &Images, current: Option<TagState>) -> Vec<(String, String, bool)> {
    let mut filters = Vec::new();
    for &state in TagState::ALL {
        let (number, is_current) = (number_in(found, state), current == Some(state));
        if is_current || (number > 0 && state != TagState::Serving) {
            let label = format!("{} {}", state.label(), count(number));
            filters.push((label, filter_link(query, "status", state.name()), is_current));
        }
    }
    filters
}

/// The status of a row: the most serious state of its tags, with the number of tags in that state. `None` if all of them
/// are served as usual.
fn badge(image: &Image) -> Option<Badge> {
    let badge = match image.state {
        _ if image.denied => Badge::new(Sign::Bad, "All tags denied"),
        // Another state comes first only if it makes pulls fail too.
        _ if image.unavailable_tags > 0 && !image.refuses_pulls => {
            Badge::new(Sign::Bad, format!("{} unavailable, pulls fail", counted(image.unavailable_tags, "tag")))
        }
        None => Badge::new(Sign::Dot, "Unknown"),
        // The status covers only tags in use. If nobody has pulled the image, a rule may still refuse its first pull.
        Some(TagState::Serving) if image.pulls == 0 && image.failed_at.is_none() => {
            Badge::new(Sign::Dot, "No recent pulls")
        }
        Some(TagState::Serving) => return None,
        Some(state) => {
            let tags = counted(image.tags_in_state, "tag");
            Badge::new(withheld_sign(state, !image.refuses_pulls), in_state(&tags, state))
        }
    };
    Some(badge)
}

impl ListPage<'_> {
    /// The badge of a row whose upstream has deleted tags in use.
    fn deletion(&self, image: &Image) -> Option<Badge> {
        let deleted = image.deleted_tags.as_ref()?;
        let tags = counted(deleted.count, "deleted tag");
        Some(match &deleted.served_until {
            Some(until) => {
                Badge::new(Sign::Warn, format!("{tags}, served until {}", near_time(&self.visit.clock, until)))
            }
            None => Badge::new(Sign::Bad, format!("{tags}, pulls fail")),
        })
    }

    fn sorted_by(&self, order: &str) -> String {
        self.visit.query.clone().with("order", order).with("page", "").link(PATH)
    }

    /// Whether the status of some matching images is missing, so that the filters by status may miss them.
    fn has_unknown_states(&self) -> bool {
        self.found.states.iter().map(|entry| entry.images).sum::<u64>() < self.found.matching.all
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
        Some(State::new(Sign::Bad, format!("Pull failed: {}", self.visit.clock.text(image.failed_at.as_ref()?))))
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
    fn a_recalled_tag_is_red_only_if_its_pulls_fail() {
        for (refuses_pulls, expected) in [(false, Sign::Warn), (true, Sign::Bad)] {
            let image = Image { state: Some(TagState::Recalled), tags_in_state: 1, refuses_pulls, ..Image::default() };
            assert_eq!(badge(&image).unwrap().sign, expected);
        }
    }

    #[test]
    fn an_image_that_is_served_as_usual_has_no_badge() {
        let image = Image { state: Some(TagState::Serving), pulls: 1, ..Image::default() };
        assert!(badge(&image).is_none());
    }

    #[test]
    fn the_summary_counts_all_images_or_those_that_match() {
        for (total_images, all, unused, text, expected) in [
            (0, 0, 0, "", "No images are cached yet."),
            (1, 1, 0, "", "The cache holds 1 image (412 GB)."),
            (
                1284,
                1284,
                61,
                "",
                "The cache holds 1,284 images (412 GB). Purging the 61 images unused for 30 days would free 38.0 GB.",
            ),
            (9, 2, 0, "py", "2 images match “py”. The cache holds 9 images (412 GB)."),
            (9, 0, 0, "pyhton", "No cached image matches “pyhton”. The cache holds 9 images (412 GB)."),
        ] {
            let matching = ImageCounts { all, unused, unused_bytes: 38_000_000_000, ..ImageCounts::default() };
            let total_bytes = 412_000_000_000;
            let found = Images { total_images, total_bytes, matching, is_complete: true, ..Images::default() };
            assert_eq!(summary(&found, text).replace('\u{a0}', " "), expected);
        }
    }
}
