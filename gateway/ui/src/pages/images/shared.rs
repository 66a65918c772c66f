//! The images that a group has pulled through upstreams of other groups. The list comes from the group's own usage
//! statistics. Listing the cache of such an upstream would reveal what other groups pull.

use askama::Template;
use roadstead_api::{FullUpstream, Usage, UsageGrouping, UsageQuery, v1};
use roadstead_proto::image::filter::ImageFilter;

use super::is_attachment;
use crate::components::{ImageName, Pager};
use crate::error::Result;
use crate::format;
use crate::visit::Visit;

/// Maximum number of usage rows that are read, the most pulled first. Every 100 rows cost one query. Less pulled images
/// can be found with the search.
const USAGE_ROWS_MAX: usize = 500;

#[derive(Template)]
#[template(path = "images/shared.html")]
pub struct SharedImages<'a> {
    visit: &'a Visit,
    /// Whether the group uses an upstream of another group.
    pub has_upstreams: bool,
    /// One row for each tag and registry, the most pulled first.
    pub rows: Vec<SharedImage>,
    pub is_cut: bool,
}

html_safe!(SharedImages<'_>);

pub struct SharedImage {
    /// The full name of the image, with its tag.
    pub name: String,
    pub upstream: String,
    pub usage: Usage,
}

impl<'a> SharedImages<'a> {
    /// Reads the images that the group has pulled through other groups' upstreams in the last 30 days. Only names that
    /// contain `text` are included.
    pub async fn read(visit: &'a Visit, text: &str) -> Result<Self> {
        let mut upstreams = if visit.is_admin() { Vec::new() } else { visit.upstreams().await? };
        upstreams.retain(|upstream| visit.is_foreign(upstream));
        let has_upstreams = !upstreams.is_empty();

        let image = (!text.is_empty()).then(|| text.to_ascii_lowercase());
        let mut usage = Vec::new();
        if has_upstreams && image.as_ref().is_none_or(|text| text.parse::<ImageFilter>().is_ok()) {
            let query = UsageQuery { image, group_by: Some(UsageGrouping::Image), ..UsageQuery::default() };
            usage = visit.api.list(v1::LIST_USAGE.fields(&query), USAGE_ROWS_MAX).await?.entries;
        }

        let is_cut = usage.len() >= USAGE_ROWS_MAX;
        let pulled =
            usage.into_iter().filter(|usage| usage.pulls > 0 && !usage.tag.as_deref().is_some_and(is_attachment));
        Ok(Self {
            visit,
            has_upstreams,
            rows: pulled.filter_map(|usage| SharedImage::new(usage, &upstreams)).collect(),
            is_cut,
        })
    }

    fn pager(&self) -> Pager {
        Pager::page(self.visit.uri.path(), &self.visit.query, "shared", self.rows.len())
    }
}

impl SharedImage {
    /// Returns `None` unless the image came from one of `upstreams`.
    fn new(usage: Usage, upstreams: &[FullUpstream]) -> Option<Self> {
        let upstream = upstreams.iter().find(|upstream| Some(upstream.common.id) == usage.upstream_id)?;
        let tag = usage.tag.as_ref().map(|tag| format!(":{tag}")).unwrap_or_default();
        Some(Self { name: format!("{}{tag}", usage.name.as_ref()?), upstream: upstream.common.name.clone(), usage })
    }

    fn linked(&self) -> ImageName {
        ImageName::new(&self.name).linked(self.usage.registry_id)
    }
}
