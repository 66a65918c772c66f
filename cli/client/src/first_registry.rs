//! The registry that a server creates on its first start.
//!
//! It is named `all`, but older installations have named it `default`. Commands and files may use either name, so that
//! they work with both.

use roadstead_api::FullRegistry;

use crate::names::Named as _;

pub(crate) const ID: u64 = 1;

/// The first registry, and the one of its two names that the server does not know.
pub(crate) struct Alias<'a> {
    pub(crate) name: &'static str,
    pub(crate) registry: &'a FullRegistry,
}

impl<'a> Alias<'a> {
    /// `None` if the first registry was renamed or deleted, or if another registry of its group has the other name.
    pub(crate) fn among(registries: &'a [FullRegistry]) -> Option<Self> {
        let registry = registries.iter().find(|registry| registry.id() == ID)?;
        let name = match registry.name() {
            "all" => "default",
            "default" => "all",
            _ => return None,
        };

        let is_taken = registries.iter().any(|other| other.group() == registry.group() && other.name() == name);
        if is_taken { None } else { Some(Self { name, registry }) }
    }
}
