//! The section of an upstream's page that shows how many pulls its rate limit still allows, and which accounts have
//! used it.

use askama::Template;
use roadstead_api::{FullUpstream, ManifestDownloads, TrafficFilter, v1};

use crate::format;
use crate::pages::upstream_health::PullsLeft;
use crate::visit::Visit;

const ACCOUNTS_SHOWN: usize = 10;

#[derive(Template)]
#[template(path = "upstreams/pull_limit.html")]
pub struct PullLimitSection {
    left: PullsLeft,
    /// The accounts whose manifest downloads have used the upstream's rate limit. Empty if the statistics cannot be
    /// read.
    accounts: Vec<ManifestDownloads>,
    /// The start of the period that `accounts` covers.
    since: String,
}

html_safe!(PullLimitSection);

impl PullLimitSection {
    /// `None` if the upstream reports no limit.
    pub async fn read(visit: &Visit, upstream: &FullUpstream) -> Option<Self> {
        let left = PullsLeft::new(upstream.pull_limit.as_ref()?, &visit.clock);
        let filter = TrafficFilter { upstream_id: Some(upstream.common.id), ..TrafficFilter::default() };
        let used = visit.api.call(v1::SHOW_PULL_LIMIT_USE.fields(&filter)).await;
        let since = used.as_ref().map(|used| visit.clock.text(&used.span.from)).unwrap_or_default();
        let mut accounts = used.map(|used| used.accounts).unwrap_or_default();
        accounts.truncate(ACCOUNTS_SHOWN);
        Some(Self { left, accounts, since })
    }
}
