//! The keys of stories, which are the records of failed or slow requests.

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::records::story::Story;
use roadstead_proto::time::Timestamp;

use super::encoding::{AsKey, Key, struct_key};
use super::parts::Unterminated;

/// What similar stories have in common. Series compare like their stored form.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct StorySeries {
    pub group: Option<GroupId>,
    /// The name of the cause.
    pub cause: String,
    pub has_token: bool,
    pub has_failed: bool,
}

struct_key!(StorySeries { group: Option<GroupId>, cause: String, has_token: bool, has_failed: bool });

impl StorySeries {
    /// The series that `story` belongs to.
    pub fn of(story: &Story) -> Self {
        Self {
            // Zero is stored like `None`, so both must be the same series.
            group: story.group.filter(|group| group.0 != 0),
            cause: story.cause.name().to_owned(),
            has_token: story.has_token(),
            has_failed: story.has_failed,
        }
    }
}

/// The series, time, gateway and request ID of a story.
pub type StoryKey = (StorySeries, Timestamp, String, Unterminated);

/// The key under which `story` is stored.
pub fn story_key(story: &Story) -> impl AsKey<StoryKey> {
    (StorySeries::of(story), story.at, &story.gateway, Unterminated(&story.request_id))
}
