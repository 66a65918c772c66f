//! The section of the cluster page that shows the storage use of each upstream. The API has to go through all stored
//! objects to compute it, so the browser loads this section with a separate request.

use askama::Template;
use roadstead_api::{StorageGrouping, StorageQuery, v1};

use crate::components::{Bar, Unavailable};
use crate::error::Result;
use crate::format;
use crate::visit::Visit;

const ROWS_MAX: usize = 10;

#[derive(Template)]
#[template(path = "cluster/space.html")]
pub struct Space {
    usage: Result<Usage>,
}

html_safe!(Space);

struct Usage {
    rows: Vec<Row>,
    /// The number of upstreams that did not fit in the table.
    further: u64,
    is_complete: bool,
    /// Whether the visitor's group uses upstreams of other groups. Their images are not included in the sizes shown.
    has_shared: bool,
}

struct Row {
    upstream: u64,
    name: String,
    bytes: u64,
    bar: Bar,
}

impl Space {
    pub async fn read(visit: &Visit) -> Self {
        Self { usage: usage(visit).await }
    }
}

async fn usage(visit: &Visit) -> Result<Usage> {
    let query = StorageQuery { group_id: None, group_by: Some(StorageGrouping::Upstream) };
    let storage = visit.api.call(v1::SHOW_STORAGE.fields(&query)).await?;
    let upstreams = visit.upstreams().await?;

    let largest = storage.uses.first().map_or(0, |largest| largest.bytes);
    let rows = storage.uses.iter().take(ROWS_MAX).filter_map(|used| {
        let id = used.upstream_id?;
        let name = match upstreams.iter().find(|upstream| upstream.common.id == id) {
            Some(upstream) => upstream.common.name.clone(),
            None => format!("upstream {id}"),
        };
        Some(Row { upstream: id, name, bytes: used.bytes, bar: Bar::compared(used.bytes, largest) })
    });

    let further = storage.uses.len().saturating_sub(ROWS_MAX) as u64;
    let has_shared = upstreams.iter().any(|upstream| visit.is_foreign(upstream));
    Ok(Usage { has_shared, rows: rows.collect(), further, is_complete: storage.is_complete })
}
