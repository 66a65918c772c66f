//! `roadstead image list`: lists the cached images with their sizes and numbers of pulls.

use roadstead_api::client::PER_PAGE_MAX;
use roadstead_api::{GroupName, Image, ImageKind, ImageOrder, ImageQuery, TagState, UsageGrouping, UsageQuery, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::arguments::named;
use roadstead_proto::text::count;
use serde_json::json;

use crate::error::Result;
use crate::find::ImageNames;
use crate::names::{NamedColumn, Names};
use crate::output::{CommandOutput, INCOMPLETE, age, cell, image, joined, rows, size, table};
use crate::shared_upstreams::of_other_groups;

/// Maximum number of rows to read from the usage report, which lists the most pulled images first.
const USAGE_ROWS_MAX: usize = 500;

#[derive(Debug, clap::Args)]
pub struct ListFlags {
    /// Only list images with this text in their name
    text: Option<String>,
    /// Only list images in this group, by ID or path
    #[arg(long)]
    group: Option<GroupName>,
    /// Only list images of this kind
    #[arg(long, value_name = "KIND", value_parser = named(ImageKind::ALL, ImageKind::name))]
    only: Option<ImageKind>,
    /// What to sort by, in descending order
    #[arg(long, value_name = "ORDER", default_value = "pulls", value_parser = named(ImageOrder::ALL, ImageOrder::name))]
    sort: ImageOrder,
    /// Maximum number of images to list
    #[arg(long, value_name = "NUMBER", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

const COLUMNS: [NamedColumn<Image>; 6] = [
    ("IMAGE", |image, _| cell(&image.name)),
    ("UPSTREAM", |image, names| names.upstream(image.upstream_id)),
    ("SIZE", |image, _| size(image.bytes)),
    ("PULLS", |image, _| count(image.pulls)),
    ("USED", |image, _| age(&image.last_used_at)),
    ("NOTES", |image, _| {
        let has_lost_tags = image.deleted_tags.as_ref().is_some_and(|tags| tags.served_until.is_none());
        let state = image.state.filter(|state| *state != TagState::Serving && !image.denied);
        let state = state.map(|state| format!("tag {}", state.label().to_lowercase()));
        let notes = [
            image.failed_at.is_some().then_some("failing"),
            state.as_deref(),
            (image.unavailable_tags > 0).then_some("tag unavailable"),
            has_lost_tags.then_some("tag deleted"),
            image.denied.then_some("denied"),
            image.hardened.then_some("hardened"),
            image.replaceable.then_some("replaceable"),
        ];
        joined(notes.into_iter().flatten())
    }),
];

pub(super) async fn list(api: &Api, ListFlags { text, group, only, sort, limit }: ListFlags) -> Result {
    let image_names = ImageNames::load(api).await?;
    let search = text.map(|text| image_names.parse(&text).map_or(text, |image| image.name()));
    let query = ImageQuery { group_id: group, search, only, order_by: Some(sort), ..ImageQuery::default() };
    let limit = limit as usize;

    let mut images = Vec::new();
    let mut is_complete = true;
    for number in 1.. {
        let page = api.call("list images", v1::LIST_IMAGES.fields(&query).page(number, PER_PAGE_MAX)).await?;
        is_complete &= page.is_complete;
        images.extend_from_slice(&page.images);
        if page.images.len() < PER_PAGE_MAX || images.len() > limit {
            break;
        }
    }

    let more = if images.len() > limit { "\nUse --limit to see more.\n" } else { "" };
    images.truncate(limit);

    let shared =
        if only.is_none() { pulled_through_others(api, query.search.clone(), limit).await? } else { String::new() };
    let is_filtered = query.search.is_some() || only.is_some();
    let text = if !images.is_empty() {
        let names = Names::of_groups(api).await?.with_upstreams(api).await?;
        rows(&names.columns(&COLUMNS), &images)
    } else if !shared.is_empty() {
        "No images from this group's own upstreams.\n".to_owned()
    } else if is_filtered {
        "No matching images.\n".to_owned()
    } else {
        "No images yet. Pull an image, or download one with `roadstead image warm`.\n".to_owned()
    };

    let incomplete = if is_complete { "" } else { INCOMPLETE };
    Ok(CommandOutput::new(text, json!(images)).with_fields_of::<Image>().and(more).and(&shared).and(incomplete))
}

/// Renders a table of the images that the caller's group has pulled through other groups' upstreams. The table is built
/// from the group's own pull statistics. The cache of a shared upstream cannot be listed, because it would reveal what
/// other groups pull.
async fn pulled_through_others(api: &Api, search: Option<String>, limit: usize) -> Result<String> {
    let shared = of_other_groups(api).await?;
    if shared.is_empty() {
        return Ok(String::new());
    }

    let query = UsageQuery { image: search, group_by: Some(UsageGrouping::Image), ..UsageQuery::default() };
    let usage = api.list_first(USAGE_ROWS_MAX, "list the pulled images", v1::LIST_USAGE.fields(&query)).await?;
    let lines = usage.iter().filter(|row| row.pulls > 0).filter_map(|row| {
        let (_, upstream, _) = shared.iter().find(|(id, ..)| Some(*id) == row.upstream_id)?;
        let name = image(row.name.as_ref()?, row.tag.as_deref());
        Some(vec![name, upstream.clone(), count(row.pulls), age(&row.last_pulled_at)])
    });
    Ok(table(&["IMAGE", "SHARED UPSTREAM", "PULLS", "USED"], lines.collect::<Vec<_>>().into_iter(), limit))
}
