use std::collections::BTreeMap;
use std::fmt;

use roadstead_proto::cache::object::DEFAULT_GROUP;
use roadstead_proto::configuration::registry::{self as domain, GroupId, GroupRef};
use roadstead_proto::configuration::team::Team;
use roadstead_proto::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Time;
use crate::schema::GROUP;
use crate::spec::{FieldError, Spec, invalid};

/// A group: the unit of tenancy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Group {
    /// The ID of the group.
    pub id: u64,
    /// The path of the group, such as `platform/ci`.
    pub path: String,
    /// When the group was created.
    pub created_at: Time,
}

/// What deleting a group would delete with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupDeletion {
    /// False if the deletion would be refused, for example because the group still has a registry.
    pub is_possible: bool,
    /// A phrase for each kind of object that would be lost, such as `2 teams`. The wording may change.
    pub lost: Vec<String>,
}

/// Creates a group.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct GroupSpec {
    /// The path of the group, such as `team-a` or `platform/ci`; not a number. It cannot be changed.
    #[schemars(extend("pattern" = GROUP, "maxLength" = limits::GROUP_PATH_MAX))]
    pub path: String,
}

/// A group, by ID or path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(extend("examples" = ["default"]))]
pub enum GroupName {
    /// The ID of the group.
    #[schemars(extend("minimum" = 1, "maximum" = i64::MAX))]
    Id(u64),
    /// The path of the group, such as `platform/ci`.
    #[schemars(extend("pattern" = GROUP, "maxLength" = limits::GROUP_PATH_MAX))]
    Path(String),
}

/// The teams that a group has defined.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Teams {
    /// Maps each team name to patterns for its GitLab groups and projects, GitHub repositories, Kubernetes namespaces
    /// and tokens, such as `acme/shop-*` or `token:shop`.
    pub teams: BTreeMap<String, Vec<String>>,
}

/// Adds, replaces or deletes teams.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TeamsChange {
    /// Maps team names to their new patterns. An empty list deletes the team, and teams that are not listed are kept.
    pub teams: BTreeMap<String, Vec<String>>,
    /// Guards against concurrent edits: the change is refused unless the listed teams currently have exactly these
    /// patterns. An empty list means that the team must not exist.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub if_teams: BTreeMap<String, Vec<String>>,
}

impl TeamsChange {
    /// Sets the members of one team. If `former` is given, only if the team still has those.
    pub fn of_team(name: &str, members: Vec<String>, former: Option<Vec<String>>) -> Self {
        let if_teams = former.map(|former| (name.to_owned(), former)).into_iter().collect();
        Self { teams: [(name.to_owned(), members)].into(), if_teams }
    }
}

impl From<&domain::Group> for Teams {
    fn from(group: &domain::Group) -> Self {
        let members = |team: &Team| team.members.iter().map(|pattern| pattern.as_str().to_owned()).collect();
        Self { teams: group.teams.as_slice().iter().map(|team| (team.name.clone(), members(team))).collect() }
    }
}

/// Filters a list by group.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct GroupQuery {
    /// Filter by group.
    pub group_id: Option<GroupName>,
}

impl GroupSpec {
    pub fn parsed_path(&self) -> Result<domain::GroupPath, FieldError> {
        let expected = "must be letters, digits, `_`, `-` and `.`, separated by `/`, and not a number";
        self.path.parse().map_err(|_| invalid("path")(expected))
    }
}

impl Spec for GroupSpec {
    fn example() -> Value {
        json!({ "path": "example" })
    }

    fn stored(&self) -> Result<Value, FieldError> {
        self.parsed_path().map(|_| json!(self))
    }
}

impl From<&domain::Group> for Group {
    fn from(group: &domain::Group) -> Self {
        Self { id: group.id.0, path: group.path.clone(), created_at: group.created_at.into() }
    }
}

impl GroupName {
    pub fn is(&self, group: &domain::Group) -> bool {
        match self {
            Self::Id(id) => group.id.0 == *id,
            Self::Path(path) => group.path == *path,
        }
    }

    /// Whether this is the group `default`, whose policy binds all groups.
    pub fn is_company(&self) -> bool {
        match self {
            Self::Id(id) => *id == GroupId::COMPANY.0,
            Self::Path(path) => path == DEFAULT_GROUP,
        }
    }

    /// Converts to the validated type that metadata commands use. `None` for an ID or path that no group can have.
    pub fn reference(&self) -> Option<GroupRef> {
        match self {
            Self::Id(id) => GroupId::from_number(*id).map(GroupRef::Id),
            Self::Path(path) => path.parse().ok(),
        }
    }
}

impl fmt::Display for GroupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Path(path) => path.fmt(f),
        }
    }
}

/// Treats a text of digits as a group ID and any other text as a group path, as the API does in URLs.
impl From<&str> for GroupName {
    fn from(text: &str) -> Self {
        match text.parse() {
            Ok(id) => Self::Id(id),
            Err(_) => Self::Path(text.to_owned()),
        }
    }
}
