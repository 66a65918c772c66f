//! Resolves the arguments of `image recall` and `image release --undo` to full digests.
//!
//! A recall of the wrong digest would look like a success, so an argument with more than one meaning is an error.

use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use roadstead_api::{DecisionKind, Explanation, GroupName, PullersQuery, PullersSubject, Role, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::exit::progress;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{split_host, split_tag};
use roadstead_proto::image_reference::ImageReference;
use roadstead_proto::text_file;

use super::authority::Authority;
use super::lookup::{self, Change, Scope};
use crate::error::{InputError, Result};
use crate::find::{self, Named as _};
use crate::output::cell;

const SHORT_DIGITS: usize = PullersSubject::SHORT_DIGITS;

// Not a doc comment: clap would print it instead of the description of the command that flattens this struct.
#[derive(Debug, Default, clap::Args)]
pub struct DigestArguments {
    /// Digests (at least their first 12 digits), or images with a tag such as node:22
    #[arg(value_name = "DIGEST|IMAGE:TAG", required_unless_present_any = ["file", "list"])]
    pub(super) images: Vec<String>,
    /// Read more digests or tags from this file, one per line; # starts a comment, and - reads standard input
    #[arg(short, long)]
    pub(super) file: Option<PathBuf>,
    /// The group, by ID or path; `default` binds all groups [default: the registry's group, or your own]
    #[arg(long)]
    pub(super) group: Option<GroupName>,
    /// The registry to look up tags in, by ID or name [default: the first that knows the tag]
    #[arg(long)]
    pub(super) registry: Option<String>,
    /// Apply to all groups (admins only)
    #[arg(long, conflicts_with = "group")]
    pub(super) all_groups: bool,
}

/// The digests that a command acts on, and where.
pub struct ResolvedDigests {
    pub digests: Vec<ResolvedDigest>,
    pub group: GroupName,
    pub all_groups: bool,
    pub(super) authority: Authority,
}

pub struct ResolvedDigest {
    pub digest: String,
    /// The full name of the repository that the argument has named, if any.
    pub repository: Option<String>,
}

/// The decisions that a command lists or undoes.
#[derive(Debug, Clone, Copy)]
pub(super) enum Decisions {
    Recalls,
    Releases,
}

impl Decisions {
    pub(super) fn include(self, kind: DecisionKind) -> bool {
        match self {
            Self::Recalls => kind == DecisionKind::Recalled,
            Self::Releases => kind == DecisionKind::Released,
        }
    }

    pub(super) fn adjective(self) -> &'static str {
        match self {
            Self::Recalls => "recalled",
            Self::Releases => "released",
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Argument {
    Digest(Digest),
    /// An image with a digest, such as `node@sha256:…`.
    Image(String, Digest),
    /// The first digits of a digest, without the algorithm.
    Short(String),
    Tag(String),
}

impl Argument {
    fn parse(text: &str) -> Result<Self, InputError> {
        match PullersSubject::of(text) {
            PullersSubject::Digest(digest) if text.find('@') > Some(0) => {
                return Ok(Self::Image(text.to_owned(), digest));
            }
            PullersSubject::Digest(digest) => return Ok(Self::Digest(digest)),
            PullersSubject::ShortDigest(digits) => return Ok(Self::Short(digits)),
            PullersSubject::InvalidDigest | PullersSubject::Finding | PullersSubject::Image => {}
        }

        let is_like_digest = text.contains('@') || text.starts_with("sha256:") || text.starts_with("sha512:");
        if !is_like_digest && split_tag(text).1.is_some_and(|tag| !tag.is_empty()) {
            return Ok(Self::Tag(text.to_owned()));
        }
        Err(InputError::Invalid(format!(
            "`{}` is not a digest, a short digest of at least {SHORT_DIGITS} digits, or an image with a tag",
            cell(text)
        )))
    }
}

impl DigestArguments {
    /// Resolves all arguments before anything changes, and prints the digest that each tag or short digest stands for.
    /// A tag stands for its newest digest, or for the one whose decision is to be `undone`.
    pub(super) async fn resolve(self, api: &Api, undone: Option<Decisions>) -> Result<ResolvedDigests> {
        let Self { images: mut texts, file, group, registry, all_groups } = self;
        if let Some(path) = file {
            let text = text_file::IMAGE_SOURCE.open_argument(&path);
            let text = text.map_err(|source| InputError::Read { path, source })?;
            let lines = text.lines().filter_map(|line| line.split('#').next());
            texts.extend(lines.flat_map(str::split_whitespace).map(str::to_owned));
        }
        let arguments: Vec<_> = texts.iter().map(|text| Argument::parse(text)).collect::<Result<_, _>>()?;
        if arguments.is_empty() {
            bail!(InputError::Invalid("the file contains no digests".to_owned()));
        }

        let group = group_of(api, group, registry.as_deref()).await?;
        let authority = Authority::over(api, &group).await?;
        authority.ensure_may(if undone.is_some() { "undo a decision" } else { "recall an image" })?;
        let reaches_all = all_groups || authority.binds_others;

        let mut digests = Vec::new();
        for argument in arguments {
            let (text, digest, repository) = match argument {
                Argument::Digest(digest) => {
                    digests.push(ResolvedDigest { digest: digest.to_string(), repository: None });
                    continue;
                }
                Argument::Image(image, digest) => {
                    let repository =
                        if undone.is_none() { full_name(api, &image, registry.clone()).await } else { None };
                    digests.push(ResolvedDigest { digest: digest.to_string(), repository });
                    continue;
                }
                Argument::Short(digits) => {
                    (cell(&digits), expand(api, &digits, (!reaches_all).then(|| group.clone())).await?, None)
                }
                Argument::Tag(image) => {
                    let group_id = api.call("find the group", v1::SHOW_GROUP.id(group.clone())).await?.id;
                    let scope = Scope { registry: registry.clone(), group: Some(group_id), team: None };
                    let found = lookup::look_up(api, &image, scope).await?;
                    found.ensure_one_meaning(api, &image, Change::Decision).await?;
                    ensure!(
                        reaches_all || found.group == group_id,
                        "{} was looked up in a registry of another group; select one with --registry",
                        cell(&image)
                    );
                    if let Some(replacement) = found.pull.replacement() {
                        let (image, replacement) = (cell(&image), cell(replacement));
                        progress(format_args!("A rule replaces {image} with {replacement}, which is not affected."));
                    }

                    let explained = found.named;
                    let digest = match undone {
                        Some(decisions) => decided_digest(&image, &explained, decisions)?,
                        None => digest_of_tag(&image, &explained)?,
                    };
                    (cell(format!("{}:{}", explained.name, explained.reference)), digest, Some(explained.name.clone()))
                }
            };
            progress(format_args!("Resolved {text} to {}.", cell(&digest)));
            digests.push(ResolvedDigest { digest, repository });
        }
        Ok(ResolvedDigests { digests, group, all_groups, authority })
    }
}

/// The group that `--group` names, or else that of the registry. An admin who names neither acts for the company.
pub(super) async fn group_of(api: &Api, group: Option<GroupName>, registry: Option<&str>) -> Result<GroupName> {
    match group {
        Some(group) => Ok(group),
        None if registry.is_none() && api.call("identify the caller", v1::WHOAMI).await?.role == Role::Admin => {
            Ok(GroupName::Id(GroupId::COMPANY.0))
        }
        None => Ok(GroupName::Id(find::registry(api, registry).await?.group())),
    }
}

/// The full name of the repository in `NAME@DIGEST`. An unclear name must not delay the recall, which then holds only the
/// repositories in which the digest is seen.
async fn full_name(api: &Api, image: &str, registry: Option<String>) -> Option<String> {
    let (given, _) = split_tag(image.split_once('@')?.0);
    let found = lookup::look_up(api, image, Scope { registry, ..Scope::default() }).await;
    let name = match found.map(|found| found.named) {
        Ok(explained)
            if split_host(given).is_some() || explained.answered_by.is_some() || explained.upstreams.len() == 1 =>
        {
            explained.name
        }
        _ => given.to_owned(),
    };

    if split_host(&name).is_some() && name.parse::<ImageReference>().is_ok() {
        return Some(name);
    }
    progress(format_args!(
        "{} may mean several repositories. To hold one, give its full name with its host.",
        cell(given)
    ));
    None
}

/// Asks the server for the only known digest that starts with `digits`, in one group or in all.
async fn expand(api: &Api, digits: &str, group_id: Option<GroupName>) -> Result<String> {
    let query = PullersQuery { image: Some(digits.to_owned()), group_id, ..PullersQuery::default() };
    let action = format!("look up the digest {digits}");
    let answer = api.call(action, v1::SHOW_PULLERS.fields(&query)).await?.into_value();
    answer.digest.with_context(|| format!("the server does not recognise {digits} as a digest"))
}

/// The newest digest of a tag. It is used even if it is recalled already, so that repeating a recall does not also
/// recall the good image that the tag now serves.
fn digest_of_tag(image: &str, explained: &Explanation) -> Result<String> {
    let image = cell(image);
    let Some(newest) = explained.by_rules.history.first() else {
        bail!(
            "{image} is not in the cache of this registry; specify its digest, which `roadstead image who` shows for \
             past pulls, or select another registry with --registry"
        )
    };

    if let Some(served) = &explained.digest
        && *served != newest.digest
        && !newest.is_recalled()
    {
        bail!(
            "{image} is ambiguous: clients get {}, but its newest digest is {}; specify one of them",
            cell(served),
            cell(&newest.digest)
        );
    }
    Ok(newest.digest.clone())
}

/// The only digest of a tag that has one of the `decisions`. The tag may have moved on since then.
fn decided_digest(image: &str, explained: &Explanation, decisions: Decisions) -> Result<String> {
    let (image, adjective) = (cell(image), decisions.adjective());
    let history = &explained.by_rules.history;

    let mut decided = history.iter().filter(|seen| seen.decision.is_some_and(|kind| decisions.include(kind)));
    let Some(first) = decided.next() else {
        bail!("no digest of {image} is {adjective}; see `roadstead image history {image}`")
    };
    ensure!(
        decided.next().is_none(),
        "several digests of {image} are {adjective}; specify one from `roadstead image history {image}`"
    );
    Ok(first.digest.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_argument_is_a_digest_its_first_digits_or_a_tag() {
        let digest = Digest::sha256(b"");
        for (text, expected) in [
            (format!("node@{digest}"), Some(Argument::Image(format!("node@{digest}"), digest))),
            (digest.to_string().replace("sha256:", ""), Some(Argument::Digest(digest))),
            ("sha256:9afe8af6ac7f".to_owned(), Some(Argument::Short("9afe8af6ac7f".to_owned()))),
            ("node:22".to_owned(), Some(Argument::Tag("node:22".to_owned()))),
            ("sha256:9afe".to_owned(), None),
            ("node".to_owned(), None),
        ] {
            assert_eq!(Argument::parse(&text).ok(), expected, "{text}");
        }
    }
}
