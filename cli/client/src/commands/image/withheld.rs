//! `roadstead image withheld`: lists the tags in use whose newest digest is not served.

use roadstead_api::client::PER_PAGE_MAX;
use roadstead_api::{GroupName, TagState, WithheldQuery, WithheldTag, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::arguments::named;
use roadstead_cli_common::text_forms::UNKNOWN;
use roadstead_proto::text::short_id;
use serde_json::json;

use crate::error::Result;
use crate::find;
use crate::output::{Column, CommandOutput, age_or, cell, image, rows_with_reasons};

#[derive(Debug, clap::Args)]
pub struct WithheldFlags {
    /// Only list tags with this text in their name
    text: Option<String>,
    /// The group, by ID or path [default: the default registry's group]
    #[arg(long)]
    group: Option<GroupName>,
    /// Only list tags in this state
    #[arg(long, value_name = "STATE", value_parser = named(TagState::ALL, TagState::name))]
    state: Option<TagState>,
    /// The maximum number of tags to list
    #[arg(long, value_name = "NUMBER", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

const COLUMNS: [Column<WithheldTag>; 5] = [
    ("IMAGE", |withheld| image(&withheld.name, Some(withheld.tag.as_str()))),
    ("STATE", |withheld| match withheld.state {
        // The reason below the row says what it waits for.
        TagState::WaitingForAcceptance | TagState::WaitingForCheck => "waiting".to_owned(),
        state => state.label().to_lowercase(),
    }),
    ("NEWEST", |withheld| cell(short_id(&withheld.newest))),
    ("SERVING", |withheld| cell(withheld.served.as_deref().map_or_else(|| "nothing".to_owned(), short_id))),
    ("UNTIL", |withheld| age_or(withheld.until.as_ref(), UNKNOWN)),
];

pub(super) async fn list(api: &Api, WithheldFlags { text, group, state, limit }: WithheldFlags) -> Result {
    let group = find::group(api, group).await?;
    let is_filtered = text.is_some() || state.is_some();
    let query = WithheldQuery { state, search: text };
    let limit = limit as usize;

    let mut tags = Vec::new();
    let mut notes = String::new();
    for number in 1.. {
        let request = v1::LIST_WITHHELD_TAGS.id(group.clone()).fields(&query).page(number, PER_PAGE_MAX);
        let page = api.call("list the withheld tags", request).await?;
        tags.extend_from_slice(&page.tags);
        if page.tags.len() == PER_PAGE_MAX && tags.len() < limit {
            continue;
        }

        if page.total > limit as u64 {
            notes = format!("\nShowing {limit} of {} tags. Use --limit to list more.\n", page.total);
        }
        if !page.is_complete {
            notes.push_str("This list is incomplete, because there are too many withheld tags.\n");
        }
        break;
    }
    tags.truncate(limit);
    if tags.iter().any(|withheld| withheld.is_inherited) {
        notes.push_str("\nOnly an admin can lift a rule, check, recall or hold of the group `default`.\n");
    }

    let text = if !tags.is_empty() {
        rows_with_reasons(&COLUMNS, &tags, |withheld| Some(cell(withheld.cause())))
    } else if is_filtered {
        "No withheld tags match.\n".to_owned()
    } else {
        "No tags are withheld. Every tag in use serves its newest image.\n".to_owned()
    };
    Ok(CommandOutput::new(text, json!(tags)).with_fields_of::<WithheldTag>().and(&notes))
}
