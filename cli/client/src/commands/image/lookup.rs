//! Finds the image that a name on the command line means.
//!
//! The server answers two questions: what is known about the name, which ignores the rules, and what a pull would get.
//! Commands act on the first answer, so that a `deny` or a `replace` neither hides an image nor swaps it for another.

use anyhow::{bail, ensure};
use roadstead_api::{Explanation, ExplanationQuery, HistoryQuery, KnownImage, v1};
use roadstead_cli_common::api::Api;
use roadstead_proto::image_reference::ImageReference;
use roadstead_proto::text::{shell_word, short_id};

use crate::error::{ClientError, Result};
use crate::find::{self, ImageNames, Named as _};
use crate::names::Names;
use crate::output::{cell, joined};

/// What the server knows about a tag.
pub(super) struct FoundTag {
    /// The query that explains a pull of the tag.
    pub(super) query: ExplanationQuery,
    /// The group of the registry in which it was found.
    pub(super) group: u64,
    /// The image that was named, with its history.
    pub(super) named: Explanation,
    /// What a pull gets. It is about another image if a rule replaces the named one.
    pub(super) pull: Explanation,
    /// The images that the name means in the group's registries, or only in the one that was selected.
    known: Vec<KnownImage>,
    /// The name of the registry, unless it was selected or is the default.
    pub(super) other_registry: Option<String>,
}

/// The change for which a tag was looked up.
#[derive(Debug, Clone, Copy)]
pub(super) enum Change<'a> {
    /// A recall, release or acceptance. It applies to a digest under all of its names.
    Decision,
    /// A pin to the previous digest. A pin applies to one full name, so it misses a copy under another name.
    Rollback,
    /// A pin to the digest that begins with this text.
    PinTo(&'a str),
}

/// Where a name is looked up.
#[derive(Debug, Default)]
pub(super) struct Scope {
    /// The value of `--registry`.
    pub(super) registry: Option<String>,
    /// The group whose registries are searched. Default: that of the default registry.
    pub(super) group: Option<u64>,
    /// The value of `--team`.
    pub(super) team: Option<String>,
}

/// Looks a tag up in the selected registry, or else in the first registry of the group that knows it.
pub(super) async fn look_up(api: &Api, text: &str, scope: Scope) -> Result<FoundTag> {
    let names = ImageNames::load(api).await?;
    let parsed = names.parse(text).ok_or_else(|| ClientError::NoImage(text.to_owned()))?;
    let selected = find::registry_id(api, scope.registry).await?.or(parsed.registry.map(|id| id.0));
    let default = names.default_registry();

    let tagged = ImageReference { registry: None, reference: Some(parsed.reference_or_latest()), ..parsed.clone() };
    let mut known = history(api, &tagged, selected).await?;
    let group = scope.group.or(default.map(|registry| registry.group()));
    if selected.is_none() {
        keep_one_group(api, text, &mut known, group).await?;
    }

    let registry = selected.or(known.first().map(|image| image.registry_id)).map(|id| id.to_string());
    let (registry, mut images) = names.in_registry(registry, &[text.to_owned()]).await?;
    let mut query = ExplanationQuery { registry_id: registry.id(), image: images.remove(0), team: scope.team };
    let mut pull = explain(api, &query).await?;
    let mut named = pull.of_named_image(&known);

    // The fleet may pull a short name through mirrors only, where it means Docker Hub.
    if pull.replacement().is_none() && named.name != pull.name {
        query.image = format!("{}:{}", named.name, named.reference);
        pull = explain(api, &query).await?;
        named = pull.of_named_image(&known);
    }

    let is_expected = selected.is_some() || default.is_some_and(|default| default.id() == registry.id());
    let other_registry = (!is_expected).then(|| registry.name().to_owned());
    Ok(FoundTag { query, group: registry.group(), named, pull, known, other_registry })
}

/// The IDs of the registries that know an image, in all groups that the caller can see. Empty if `text` names a registry.
pub(super) async fn registries_knowing(api: &Api, text: &str) -> Result<Vec<u64>> {
    let parsed = ImageNames::load(api).await?.parse(text).ok_or_else(|| ClientError::NoImage(text.to_owned()))?;
    if parsed.registry.is_some() {
        return Ok(Vec::new());
    }

    let tagged = ImageReference { reference: Some(parsed.reference_or_latest()), ..parsed };
    let mut registries: Vec<_> = history(api, &tagged, None).await?.iter().map(|image| image.registry_id).collect();
    registries.dedup();
    Ok(registries)
}

/// Keeps the images of `group`. Fails if only other groups know the name, because a command must not act on one of them
/// unasked, nor say that the image has never been pulled.
async fn keep_one_group(api: &Api, text: &str, known: &mut Vec<KnownImage>, group: Option<u64>) -> Result<()> {
    let Some(first) = known.first() else { return Ok(()) };
    let only_group = known.iter().all(|image| image.group_id == first.group_id).then_some(first.group_id);
    let group = group.or(only_group);
    if known.iter().any(|image| Some(image.group_id) == group) {
        known.retain(|image| Some(image.group_id) == group);
        return Ok(());
    }

    let names = Names::load(api).await?;
    let mut options: Vec<_> =
        known.iter().map(|image| format!("--registry {}", shell_word(names.registry(image.registry_id)))).collect();
    options.dedup();
    bail!("{} was pulled in a registry of another group; select one with {}", cell(text), joined(options))
}

pub(super) async fn history(api: &Api, image: &ImageReference, registry_id: Option<u64>) -> Result<Vec<KnownImage>> {
    let query = HistoryQuery { image: image.to_string(), registry_id };
    Ok(api.call(format!("look up {image}"), v1::SHOW_HISTORY.fields(&query)).await?.into_value())
}

async fn explain(api: &Api, query: &ExplanationQuery) -> Result<Explanation> {
    Ok(api.call(format!("look up {}", query.image), v1::EXPLAIN.fields(query)).await?.into_value())
}

impl FoundTag {
    /// The same tag as it is now.
    pub(super) async fn look_up_again(&self, api: &Api) -> Result<Self> {
        let scope =
            Scope { registry: Some(self.query.registry_id.to_string()), group: None, team: self.query.team.clone() };
        Ok(Self { other_registry: self.other_registry.clone(), ..look_up(api, &self.query.image, scope).await? })
    }

    /// Fails if the name also means a different image. For example, `python:3.13` may be Docker Hub's image in one
    /// registry, and a hardened image in another. Two upstreams for one host can differ too.
    pub(super) async fn ensure_one_meaning(&self, api: &Api, text: &str, change: Change<'_>) -> Result<()> {
        let newest = self.named.by_rules.history.first().map(|seen| seen.digest.as_str());
        for other in self.alternatives() {
            let Some(other_newest) = other.history.first().map(|seen| seen.digest.as_str()) else { continue };
            let has_same_name = other.name == self.named.name;
            let has_same_digest = newest == Some(other_newest);
            let is_clear = match change {
                Change::Decision => has_same_digest,
                Change::Rollback => has_same_digest && has_same_name,
                Change::PinTo(start) => has_same_name || !other.history.iter().any(|seen| begins(&seen.digest, start)),
            };
            if is_clear {
                continue;
            }

            let advice = match change {
                _ if other.registry_id == self.query.registry_id => "specify its full name or a digest",
                Change::Decision => "specify a digest or --registry",
                Change::Rollback | Change::PinTo(_) => {
                    "run the command with --registry for each one that you want to pin"
                }
            };
            bail!(
                "{} is ambiguous: it can mean {} ({}), or {} ({}) in registry `{}`; {advice}",
                cell(text),
                cell(&self.named.name),
                cell(newest.map_or_else(|| "never pulled".to_owned(), short_id)),
                cell(&other.name),
                cell(short_id(other_newest)),
                Names::load(api).await?.registry(other.registry_id)
            );
        }
        Ok(())
    }

    /// The first meaning of the name in each other registry. If no pull or rule shows which image the name means in
    /// the tag's own registry, also all of those with another full name.
    fn alternatives(&self) -> Vec<&KnownImage> {
        let is_settled = !self.pull.by_rules.history.is_empty() || self.pull.replacement().is_some();

        let mut alternatives = Vec::new();
        for of_registry in self.known.chunk_by(|left, right| left.registry_id == right.registry_id) {
            if of_registry[0].registry_id != self.query.registry_id {
                alternatives.push(&of_registry[0]);
            } else if !is_settled {
                alternatives.extend(of_registry.iter().filter(|image| image.name != self.named.name));
            }
        }
        alternatives
    }

    /// Fails if a rule replaces the image, so that `command` would not change what clients get.
    pub(super) fn ensure_not_replaced(&self, command: &str) -> Result<()> {
        let replacement = self.pull.replacement().unwrap_or_default();
        ensure!(
            replacement.is_empty(),
            "a rule replaces {} with {}, so clients do not get the image itself; remove that rule, or run `roadstead \
             image {command}` for {}",
            cell(self.pull.requested()),
            cell(&replacement),
            cell(&replacement)
        );
        Ok(())
    }
}

/// Whether a digest begins with `start`, with or without its algorithm.
pub(super) fn begins(digest: &str, start: &str) -> bool {
    digest.starts_with(start) || digest.split_once(':').is_some_and(|(_, hex)| hex.starts_with(start))
}
