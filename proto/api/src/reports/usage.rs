use roadstead_proto::day::Day;
use roadstead_proto::limits;
use roadstead_proto::records::statistics::StatisticsRow;
use roadstead_proto::time::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{GroupName, Time};

/// Longest time in a parameter, in characters.
pub(super) const TIME_MAX: usize = 40;

/// Usage counts. A field is null if the counts are summed over it, or were not recorded by it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Usage {
    /// The day, UTC.
    #[schemars(extend("format" = "date"))]
    pub day: Option<String>,
    /// The virtual registry.
    pub registry_id: Option<u64>,
    /// The upstream of the image.
    pub upstream_id: Option<u64>,
    /// The repository.
    pub image: Option<String>,
    /// The tag; also null for pulls by digest.
    pub tag: Option<String>,
    /// The principal: `token:ci`, `job:group/project`, `anonymous`.
    pub principal: Option<String>,
    /// Pulls: downloads of the manifest of an image.
    pub pulls: u64,
    /// Pulls served without asking an upstream.
    pub hits: u64,
    /// Bytes sent, including layers.
    pub bytes: u64,
    /// When it was last pulled.
    pub last_pulled_at: Time,
}

/// Filters the audit log.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct AuditQuery {
    /// Start: a date or a time. Default: 30 days before `to`.
    #[schemars(length(max = TIME_MAX))]
    pub from: Option<String>,
    /// End: a date (inclusive) or a time. Default: now.
    #[schemars(length(max = TIME_MAX))]
    pub to: Option<String>,
    /// Filter by kind of record.
    pub kind: Option<RecordKind>,
    /// Filter by registry.
    pub registry_id: Option<u64>,
    /// Filter by upstream.
    pub upstream_id: Option<u64>,
    /// Filter by image: a pattern with `*`, the end of the full name with `:`, else a substring.
    #[schemars(length(max = limits::PATTERN_MAX))]
    pub image: Option<String>,
    /// Filter by principal, such as `token:ci` (substring match), or by a whole team, such as `team:shop`.
    #[schemars(length(max = limits::NAME_MAX))]
    pub principal: Option<String>,
    /// Filter by group.
    pub group_id: Option<GroupName>,
    /// Only pulls that failed with an error that contains this text; with `kind=change`, only such changes.
    #[schemars(length(max = limits::NAME_MAX))]
    pub error: Option<String>,
}

/// Filters usage statistics.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct UsageQuery {
    /// Start: a date or a time. Default: 30 days before `to`.
    #[schemars(length(max = TIME_MAX))]
    pub from: Option<String>,
    /// End: a date (inclusive) or a time. Default: now.
    #[schemars(length(max = TIME_MAX))]
    pub to: Option<String>,
    /// Filter by registry.
    pub registry_id: Option<u64>,
    /// Filter by image: a pattern with `*`, the end of the full name with `:`, else a substring.
    #[schemars(length(max = limits::PATTERN_MAX))]
    pub image: Option<String>,
    /// Filter by group.
    pub group_id: Option<GroupName>,
    /// Sum by this field.
    pub group_by: Option<UsageGrouping>,
    /// The format. Default: by `Accept`, else JSON.
    pub format: Option<UsageFormat>,
}

names! {
    /// The kind of an audit record.
    RecordKind {
        Pull = "pull",
        Change = "change",
    }
}

names! {
    /// The field that usage is summed by.
    UsageGrouping {
        Image = "image",
        Day = "day",
        Principal = "principal",
    }
}

names! {
    /// The format of usage statistics.
    UsageFormat {
        Json = "json",
        Csv = "csv",
    }
}

impl Usage {
    /// `has_day` is false if the row is a sum over days.
    pub fn new(row: StatisticsRow, has_day: bool) -> Self {
        let counts = row.counts();
        let label = |text: String| Some(text).filter(|text| !text.is_empty());
        Self {
            day: has_day.then(|| Day::of(Timestamp(row.start)).to_string()),
            registry_id: row.registry,
            upstream_id: row.upstream,
            image: label(row.repository),
            tag: label(row.tag),
            principal: label(row.account),
            pulls: counts.pulls,
            hits: counts.hits,
            bytes: counts.served_bytes,
            last_pulled_at: Timestamp(counts.last_pulled_at).into(),
        }
    }
}
