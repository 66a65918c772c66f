//! The setting `mirror_registry`: the virtual registry that serves pulls whose path has no prefix.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

use roadstead_base::config::{RegistryName, RegistryRef};
use roadstead_proto::cache::object::DEFAULT_GROUP;
use roadstead_proto::configuration::registry::RegistryId;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected the name or the ID of a registry, or 0 for none")]
pub(crate) enum MirrorRegistry {
    Id(u64),
    /// `NAME` for a registry of the first group, or `GROUP/NAME`.
    Name(String),
}

impl MirrorRegistry {
    /// `None` if the setting is 0.
    pub(crate) fn reference(&self) -> Option<RegistryRef> {
        match self {
            Self::Id(0) => None,
            Self::Id(id) => Some(RegistryRef::Id(RegistryId(*id))),
            // Digits are an ID even in quotes, as they are on the command line.
            Self::Name(text) if let Ok(id) = text.parse() => Self::Id(id).reference(),
            Self::Name(text) => {
                let (group_path, name) = text.rsplit_once('/').unwrap_or((DEFAULT_GROUP, text.as_str()));
                Some(RegistryRef::Name(RegistryName { group_path: group_path.to_owned(), name: name.to_owned() }))
            }
        }
    }
}

impl FromStr for MirrorRegistry {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(text.parse().map_or_else(|_| Self::Name(text.to_owned()), Self::Id))
    }
}

impl fmt::Display for MirrorRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => write!(f, "{id}"),
            Self::Name(name) => write!(f, "`{name}`"),
        }
    }
}
