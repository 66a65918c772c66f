use roadstead_proto::day::Day;
use roadstead_proto::limits;
use roadstead_proto::records::statistics::StatisticsRow;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{GroupName, Time};

/// The response header that marks a report as incomplete, for formats such as CSV that have no field to say so.
pub const INCOMPLETE_HEADER: &str = "x-incomplete";

/// Longest text of a date or time parameter, in characters.
pub(super) const TIME_MAX: usize = 40;

/// One row of pull statistics. A field is null if the row is a sum over all its values, or if the field was not
/// recorded for these pulls.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Usage {
    /// The day of the pulls, in UTC.
    #[schemars(extend("format" = "date"))]
    pub day: Option<String>,
    /// The ID of the virtual registry that the image was pulled from.
    pub registry_id: Option<u64>,
    /// The upstream of the image.
    pub upstream_id: Option<u64>,
    /// The repository of the pulled image.
    pub image: Option<String>,
    /// The full name of the pulled image. Only the repository if the registry no longer uses the upstream.
    pub name: Option<String>,
    /// The tag. Null in a sum over all tags, and for pulls by digest.
    pub tag: Option<String>,
    /// Who pulled, such as `token:ci`, `job:group/project` or `anonymous`. Null in a sum over everyone, and for the
    /// pulls of an image that are more than 30 days old.
    pub who: Option<String>,
    /// Pulls, including those of clients that already had the image.
    pub pulls: u64,
    /// Pulls served from the cache, including those whose tag was revalidated or stale.
    pub hits: u64,
    /// Bytes sent, including layers.
    pub bytes: u64,
    /// The time of the last pull that this row counts.
    pub last_pulled_at: Time,
}

/// Filters the audit log.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct AuditQuery {
    /// Start: a date or a time. Default: 30 days before `to`, or before now if that is earlier.
    #[schemars(length(max = TIME_MAX))]
    pub from: Option<String>,
    /// End: a date (inclusive) or a time. Default: now.
    #[schemars(length(max = TIME_MAX))]
    pub to: Option<String>,
    /// Filter by kind of record. `sign_in` selects sign-ins and sign-outs, including refused ones. They have the same
    /// fields as changes, but `change` leaves them out.
    pub kind: Option<RecordKind>,
    /// Filter by registry.
    pub registry_id: Option<u64>,
    /// Filter by upstream.
    pub upstream_id: Option<u64>,
    /// Filter by image. A value that contains `*` is a wildcard pattern, and one that contains `:` must match the end
    /// of the name. Any other value matches as a substring. Start with an upstream's host to select that host's images.
    #[schemars(length(max = limits::PATTERN_MAX))]
    pub image: Option<String>,
    /// Filter by who made the request, such as `token:ci` (substring match), or by a team, such as `team:shop`.
    #[schemars(length(max = limits::NAME_MAX))]
    pub who: Option<String>,
    /// Filter by group.
    pub group_id: Option<GroupName>,
    /// Only pulls whose error message contains this text. With `kind=change` or `kind=sign_in`, only failed changes or
    /// sign-ins whose error contains it.
    #[schemars(length(max = limits::NAME_MAX))]
    pub error: Option<String>,
}

/// Filters usage statistics.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct UsageQuery {
    /// Start: a date or a time. Default: 30 days before `to`, or before now if that is earlier.
    #[schemars(length(max = TIME_MAX))]
    pub from: Option<String>,
    /// End: a date (inclusive) or a time. Default: now.
    #[schemars(length(max = TIME_MAX))]
    pub to: Option<String>,
    /// Filter by registry.
    pub registry_id: Option<u64>,
    /// Filter by image. A value that contains `*` is a wildcard pattern, and one that contains `:` must match the end
    /// of the name. Any other value matches as a substring. Start with a host to select that host's images.
    #[schemars(length(max = limits::PATTERN_MAX))]
    pub image: Option<String>,
    /// Filter by group.
    pub group_id: Option<GroupName>,
    /// Sum by this field.
    pub group_by: Option<UsageGrouping>,
    /// The format of the response. CSV has all rows, unless you ask for a page. Default: JSON.
    pub format: Option<UsageFormat>,
}

names! {
    /// The kind of an audit record.
    RecordKind {
        Pull = "pull",
        Change = "change",
        SignIn = "sign_in",
    }
}

names! {
    /// The field that usage is summed by.
    UsageGrouping {
        Image = "image",
        Day = "day",
        Who = "who",
    }
}

names! {
    /// The format of usage statistics.
    UsageFormat {
        Json = "json",
        Csv = "csv",
    }
}

impl UsageQuery {
    /// Asks for one row for each token or project that has pulled in a group since a time.
    pub fn of_accounts(group: GroupName, from: String) -> Self {
        Self { group_id: Some(group), from: Some(from), group_by: Some(UsageGrouping::Who), ..Self::default() }
    }
}

impl Usage {
    /// Converts a row of statistics. `has_day` is false if the row is a sum over several days. The caller fills in
    /// `name`.
    pub fn new(row: StatisticsRow, has_day: bool) -> Self {
        let counts = row.counts;
        Self {
            day: has_day.then(|| Day::of(row.start).to_string()),
            registry_id: row.registry.map(|id| id.0),
            upstream_id: row.upstream.map(|id| id.0),
            name: None,
            image: row.repository.map(|name| name.as_str().to_owned()),
            tag: row.tag.map(|tag| tag.as_str().to_owned()),
            who: row.account,
            pulls: counts.pulls,
            hits: counts.hits,
            bytes: counts.served_bytes,
            last_pulled_at: counts.last_pulled_at.unwrap_or_default().into(),
        }
    }
}
