//! Finds a registry or an upstream by number or name.

use std::fmt;

use anyhow::bail;
use roadstead_api::{FullRegistry, GroupName, v1};
use roadstead_cli_common::api::{Api, Received};
use roadstead_proto::configuration::upstream::is_public_or_cloud;
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::image_reference::ImageReference;
use roadstead_proto::text::shell_word;

use crate::error::{ClientError, Result};
pub(super) use crate::names::Named;
use crate::names::{self, Names};
use roadstead_cli_common::text_forms::shown;

/// The ID of the registry that a server creates when it first starts.
const FIRST_REGISTRY: u64 = 1;

/// Fetches a registry or an upstream by its ID or name.
pub(super) async fn find<T: Named>(api: &Api, name: &str) -> Result<Received<T>> {
    let action = format!("find {} {}", T::KIND, shown(name));
    // An argument that consists of digits is always an ID, never a name.
    if let Ok(id) = name.parse() {
        return Ok(api.call(action, T::SHOW.id(id)).await?);
    }

    let all = api.list(action, T::LIST.unfiltered()).await?;
    let names = Names::of_groups(api).await?;
    let index = position(&all, name, &names)?;
    Ok(all.take(index))
}

/// Returns the ID of the registry or upstream that an optional flag gives by ID or by name. Only a name needs a request
/// to the server.
pub(super) async fn number<T: Named>(api: &Api, name: Option<String>) -> Result<Option<u64>> {
    let Some(name) = name else { return Ok(None) };
    Ok(Some(match name.parse() {
        Ok(number) => number,
        Err(_) => find::<T>(api, &name).await?.id(),
    }))
}

/// The registry or upstream that a command acts on. Requests use its ID, and messages show its name.
#[derive(Debug)]
pub(super) struct ResolvedObject {
    pub(super) id: u64,
    pub(super) name: String,
}

impl fmt::Display for ResolvedObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", self.name)
    }
}

/// Returns both the ID and the display name of an object that the user gave by ID or by name.
pub(super) async fn identify<T: Named>(api: &Api, name: &str) -> Result<ResolvedObject> {
    let Ok(id) = name.parse() else {
        return Ok(ResolvedObject { id: find::<T>(api, name).await?.id(), name: shown(name) });
    };
    let groups = Names::of_groups(api).await?;
    let all = names::all::<T>(api).await?;
    let labels = groups.labels(&all);
    Ok(ResolvedObject { id, name: names::name(&labels, id) })
}

/// The given group, or else that of the default registry.
pub(super) async fn group(api: &Api, given: Option<GroupName>) -> Result<GroupName> {
    match given {
        Some(group) => Ok(group),
        None => Ok(GroupName::Id(registry(api, None).await?.group())),
    }
}

/// The option that a suggested command needs to act on the group `name`, with a leading space. Empty if it needs none.
pub(super) async fn group_option(api: &Api, name: &GroupName) -> String {
    let is_default = group(api, None).await.is_ok_and(|default| default == *name);
    if is_default { String::new() } else { format!(" --group {}", shell_word(name)) }
}

/// Fetches the registry that `--registry` names. Without that flag, returns the one that the server creates on its
/// first start. If that is not available and the caller can see exactly one registry, returns that one.
pub(super) async fn registry(api: &Api, name: Option<&str>) -> Result<Received<FullRegistry>> {
    if let Some(name) = name {
        return find(api, name).await;
    }

    let all = api.list("find a registry", v1::LIST_REGISTRIES.unfiltered()).await?;
    let names = Names::of_groups(api).await?;
    let index = default_position(&all, &names)?;
    Ok(all.take(index))
}

/// Parses image names that may begin with the server's host and the prefix of a virtual registry, as in
/// `cache.example/ci/library/alpine`.
pub(super) struct ImageNames<'a> {
    api: &'a Api,
    pub(super) registries: Vec<FullRegistry>,
}

impl<'a> ImageNames<'a> {
    pub(super) async fn load(api: &'a Api) -> Result<Self> {
        let registries = api.list("list registries", v1::LIST_REGISTRIES.unfiltered()).await?;
        Ok(Self { api, registries: registries.into_value() })
    }

    /// Parses an image name, and records which virtual registry its path prefix selects, such as `ci` in
    /// `cache.example/ci/alpine`.
    ///
    /// A prefix is also recognised after an unknown host, because that host may be another DNS name of this server. It
    /// is not recognised after a well-known registry host, or after a host that an upstream mirrors.
    pub(super) fn parse(&self, text: &str) -> Option<ImageReference> {
        let image: ImageReference = self.api.without_own_host(text).parse().ok()?;
        let mut mirrored = self.registries.iter().flat_map(|registry| &registry.mirrors);
        let may_be_own = image
            .namespace
            .as_ref()
            .is_none_or(|host| !is_public_or_cloud(host) && mirrored.all(|other| other != host.as_str()));
        let registry_of =
            |prefix: &str| if may_be_own { FullRegistry::with_prefix(&self.registries, prefix) } else { None };
        Some(image.with_prefix(registry_of).unwrap_or(image))
    }

    /// Chooses one virtual registry for a list of image names. This is `selected`, if set. Otherwise it is the registry
    /// of the first name with a registry prefix, or else one that serves the names' hosts, or else the default registry.
    /// Also returns the names with the server's host and the chosen registry's prefix removed.
    pub(super) async fn in_registry(
        &self,
        selected: Option<String>,
        names: &[String],
    ) -> Result<(Received<FullRegistry>, Vec<String>)> {
        let of_name = || names.iter().find_map(|name| Some(self.parse(name)?.registry?.to_string()));
        let of_hosts = || self.serving_hosts(names).map(|registry| registry.id().to_string());
        let registry = registry(self.api, selected.or_else(of_name).or_else(of_hosts).as_deref()).await?;

        let below = |name: &String| match self.parse(name) {
            Some(image) if image.registry.is_some_and(|id| id.0 == registry.id()) => {
                ImageReference { registry: None, ..image }.to_string()
            }
            Some(image) if image.registry.is_some() => image.to_string(),
            _ => self.api.without_own_host(name).to_owned(),
        };
        let names = names.iter().map(below).collect();
        Ok((registry, names))
    }

    /// The registry that a command uses if nothing selects one. `None` if there is no obvious choice.
    pub(super) fn default_registry(&self) -> Option<&FullRegistry> {
        match &self.registries[..] {
            [only] => Some(only),
            all => all.iter().find(|registry| registry.id() == FIRST_REGISTRY),
        }
    }

    /// The first registry that serves the hosts of all `names`. Only the default registry's group is searched, so that a
    /// name alone never makes a command act on another group.
    fn serving_hosts(&self, names: &[String]) -> Option<&FullRegistry> {
        let hosts: Vec<_> = names.iter().map(|name| self.parse(name)?.namespace).collect::<Option<_>>()?;
        let group = self.default_registry().or(self.registries.first())?.group();
        if hosts.is_empty() || (self.default_registry().is_none() && self.has_several_groups()) {
            return None;
        }

        let serves = |registry: &FullRegistry, host: &Namespace| {
            registry.mirrors.iter().any(|served| served.split('/').next() == Some(host.as_str()))
        };
        let of_group = self.registries.iter().filter(|registry| registry.group() == group);
        of_group.filter(|registry| hosts.iter().all(|host| serves(registry, host))).min_by_key(|registry| registry.id())
    }

    fn has_several_groups(&self) -> bool {
        self.registries.windows(2).any(|pair| pair[0].group() != pair[1].group())
    }
}

fn default_position(all: &[FullRegistry], names: &Names) -> Result<usize> {
    match (all.iter().position(|registry| registry.id() == FIRST_REGISTRY), all.len()) {
        (Some(index), _) => Ok(index),
        (None, 0) => bail!("there is no registry yet; create one with `roadstead registry create NAME`"),
        (None, 1) => Ok(0),
        _ => bail!("there are several registries: {}; select one with --registry", listed(all, 0..all.len(), names)),
    }
}

/// Returns the index in `all` of the object with this name. If none has it, tries names that are qualified with the
/// group, such as `team-a/hub`.
fn position<T: Named>(all: &[T], name: &str, names: &Names) -> Result<usize> {
    let mut matches: Vec<usize> = (0..all.len()).filter(|index| all[*index].name() == name).collect();
    if matches.is_empty() {
        let labels = names.labels(all);
        let has_label = |index: &usize| {
            let label = &labels[&all[*index].id()];
            label.name == name || label.with_group() == name
        };
        matches = (0..all.len()).filter(has_label).collect();
    }

    // A pull must not make a name ambiguous that a person has chosen.
    if matches.iter().any(|index| !all[*index].is_automatic()) {
        matches.retain(|index| !all[*index].is_automatic());
    }

    let kind = T::KIND;
    let name = shown(name);
    match matches[..] {
        [] => bail!(ClientError::Absent { kind, name, advice: format!("; see `roadstead {kind} list`") }),
        [index] => Ok(index),
        _ => bail!("more than one {kind} is named `{name}`; use one of {}", listed(all, matches, names)),
    }
}

fn listed<T: Named>(all: &[T], indexes: impl IntoIterator<Item = usize>, names: &Names) -> String {
    let labels = names.labels(all);
    let name = |index: usize| format!("`{}`", names::name(&labels, all[index].id()));
    indexes.into_iter().map(name).collect::<Vec<_>>().join(", ")
}

/// The ID of the registry that `--registry` names, if it is given.
pub(crate) async fn registry_id(api: &Api, name: Option<String>) -> Result<Option<u64>> {
    let Some(name) = name else { return Ok(None) };
    Ok(Some(find::<FullRegistry>(api, &name).await?.id()))
}

#[cfg(test)]
mod tests {
    use roadstead_api::{Group, Registry, Time};

    use super::*;

    fn registry(id: u64, name: &str, group_id: u64) -> FullRegistry {
        let common = Registry { id, name: name.to_owned(), group_id, ..Registry::default() };
        FullRegistry { common, ..FullRegistry::default() }
    }

    fn names() -> Names {
        Names::new(&[(1, "default"), (2, "team")].map(|(id, path)| Group {
            id,
            path: path.into(),
            created_at: Time::default(),
        }))
    }

    #[test]
    fn a_name_must_be_unique() {
        let all = [registry(1, "ci", 1), registry(2, "nightly", 1), registry(3, "ci", 2)];
        assert_eq!(position(&all, "nightly", &names()).unwrap(), 1);
        let absent = position(&all, "hub", &names()).unwrap_err().to_string();
        assert_eq!(absent, "there is no registry `hub`; see `roadstead registry list`");
        let several = position(&all, "ci", &names()).unwrap_err().to_string();
        assert!(several.contains("use one of `default/ci`, `team/ci`"), "{several}");
        assert_eq!(position(&all, "team/ci", &names()).unwrap(), 2);
    }

    #[test]
    fn the_default_registry_is_the_first_or_the_only_one() {
        assert_eq!(default_position(&[registry(3, "a", 1), registry(1, "default", 1)], &names()).unwrap(), 1);
        assert_eq!(default_position(&[registry(3, "a", 1)], &names()).unwrap(), 0);
        let several = default_position(&[registry(3, "a", 1), registry(4, "b", 1)], &names()).unwrap_err().to_string();
        assert_eq!(several, "there are several registries: `a`, `b`; select one with --registry");
        assert!(default_position(&[], &names()).unwrap_err().to_string().contains("registry create"));
    }
}
