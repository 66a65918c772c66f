//! The name under which rules, decisions and checks know a repository.

use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use super::name::RepositoryName;

/// A repository together with the host that its upstream stands for, such as `docker.io/library/python`. It has no tag,
/// no digest and no prefix of a virtual registry. Clones share the text.
///
/// A client can reach one repository under several names, such as `python` and `all/library/python`. Policy is looked
/// up only by this type, so that a name from a request cannot be used by mistake and miss a rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FullName(Arc<str>);

impl FullName {
    /// `host` may include a port and a path, as in `harbor.example:8443/proxy`.
    pub fn new(host: &str, repository: &RepositoryName) -> Self {
        Self([host, "/", repository.as_str()].concat().into())
    }

    /// Restores a full name from the metadata or the API. The text is not validated, because the path of an upstream's
    /// URL can contain almost anything.
    pub fn from_stored(text: impl Into<Arc<str>>) -> Self {
        Self(text.into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Deref for FullName {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl Borrow<str> for FullName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for FullName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl From<FullName> for String {
    fn from(name: FullName) -> Self {
        name.as_str().to_owned()
    }
}
