//! The handlers that recall and release digests.
//!
//! A change waits for all gateways to confirm it, and then reports its effects.
//!
//! The company's decisions bind every group. While there are others, its maintainers can still recall for all of them, but
//! can lift nothing outside their own group.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;

use roadstead_api::spec::WHOLE_OBJECT;
use roadstead_api::{
    DecisionEffects, DecisionKind, DigestDecision, GroupName, Pullers, Recall, RecallPreview, RecallPreviewQuery,
    Release, Time, UndoDecisions, v1,
};
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::decision as domain;
use roadstead_proto::configuration::hold::{Hold, HoldRequest};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{split_host, split_tag};
use roadstead_proto::image_reference::ImageReference;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::{ImagesQuery, TagView};
use roadstead_proto::policy::ImageRules;
use roadstead_proto::text::{Note, account, short_id};

use super::holds;
use super::recall_report::RecallReport;
use crate::call::{Call, ChangeOptions, ReportCall};
use crate::confirmation::unconfirmed_gateways;
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;
use crate::v1::reports::pullers::{decisions, parse_digest};

/// The most recalls without a hold whose images are looked up for the list.
const NAMED_RECALLS_MAX: usize = 100;

const OTHER_GROUPS_ARE_BOUND: &str =
    "The recall also binds the other groups. Their pulls, tags and held repositories are shown only to admins.";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::LIST_DECISIONS, list),
        Route::new(v1::RECALL_DIGESTS, recall),
        Route::new(v1::PREVIEW_RECALL, preview_recall),
        Route::new(v1::RELEASE_IMAGES, release),
        Route::new(v1::UNDO_DECISIONS, undo),
    ]
}

async fn list(call: Call, group_name: GroupName) -> Result<Reply<Vec<DigestDecision>>, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.group(&configuration, &group_name)?.id;
    let mut all: Vec<_> = decisions(&configuration, None).collect();
    all.retain(|decision| {
        (decision.holds_in(group) || decision.group == Some(group)) && call.may_see_decision(decision)
    });
    all.sort_by_key(|decision| (Reverse(decision.at), decision.cause));

    let images = recalled_images(&call, &configuration, group, &all).await?;
    call.page_of(all, |decision| DigestDecision {
        image: images.get(&decision.digest).map(ToString::to_string),
        ..DigestDecision::from(decision)
    })
}

/// A name for each recalled digest: the first repository that it has held, or else one in which it is cached.
async fn recalled_images(
    call: &Call,
    configuration: &Configuration,
    group: GroupId,
    decisions: &[&domain::DigestDecision],
) -> Result<BTreeMap<Digest, FullName>, ApiError> {
    let mut names = BTreeMap::new();
    let all: Vec<_> =
        configuration.holds.iter().filter(|hold| hold.covers(group) || hold.group == Some(group)).collect();
    let visibility = holds::HoldVisibility::read(call, group, &all).await?;
    for hold in all.into_iter().filter(|hold| visibility.includes(hold, group)) {
        for digest in &hold.recalls {
            names.entry(*digest).or_insert_with(|| hold.name.clone());
        }
    }

    let recalls = decisions.iter().filter(|decision| decision.name.is_none()).map(|decision| decision.digest);
    let digests = recalls.filter(|digest| !names.contains_key(digest)).take(NAMED_RECALLS_MAX).collect();
    let query = ImagesQuery { group: Some(group), digests };
    let snapshot = call.snapshot();
    for TagView { entry, history } in call.common.newest_available(&query).await?.tags {
        let view = snapshot.registries.values().find_map(|registry| registry.upstream(entry.upstream));
        // The cache of a shared upstream would reveal what other groups pull.
        let Some(view) = view.filter(|view| call.caller.can_see(view.upstream.group)) else { continue };
        for seen in history.iter() {
            names.entry(seen.digest).or_insert_with(|| view.full_name(&entry.repository));
        }
    }
    Ok(names)
}

async fn recall(call: ReportCall, group_name: GroupName, request: Recall) -> Result<DecisionEffects, ApiError> {
    let configuration = call.configuration().await?;
    let group = scope(&call, &configuration, &group_name, request.all_groups)?;
    let bound = group.filter(|_| !binds_others(&configuration, group));
    let shown = if call.is_admin() { bound } else { group };
    let named = parse_list("digests", &request.digests, |text| parse_image("digests", text))?;
    let reason = parse_reason(&request.reason)?;

    let digests: Vec<_> = named.iter().map(|(_, digest)| *digest).collect();
    if !request.force {
        refuse_blobs(&call, shown, &digests).await?;
    }

    let starts_holds = !request.no_hold;
    let recall = |digest| domain::DigestDecision {
        starts_holds,
        ..decision(&call, domain::DecisionKind::Recalled, digest, Some(&reason))
    };
    let add: Vec<_> = digests.iter().copied().map(recall).collect();
    let before = call.snapshot();
    let mut hold = Vec::new();
    for (name, recall) in named.into_iter().filter_map(|(name, recall)| Some((name?, recall))) {
        // A maintainer must not learn from the result whether another group has the name.
        let limits = if group == shown { BTreeSet::from([None]) } else { groups_for_name(&before, &name) };
        hold.extend(limits.into_iter().map(|only_in| HoldRequest { name: name.clone(), only_in, recall }));
    }

    let (mut configuration, mut unconfirmed_gateways) = store(&call, group, add.clone(), hold).await?;
    let report = RecallReport { call: &call, group, shown, recalled: &digests };
    let mut pulled = report.pullers(&configuration, shown).await?;

    // These are known only from a report, for which the recall itself must not wait.
    if starts_holds {
        let of_all = if shown == bound { None } else { Some(report.pullers(&configuration, bound).await?) };
        let evicted = holds_of_evicted(&configuration, of_all.as_ref().unwrap_or(&pulled), group, &digests);
        if !evicted.is_empty() {
            (configuration, unconfirmed_gateways) = store(&call, group, add, evicted).await?;
        }
    }

    if shown != bound {
        pulled.missing.push(OTHER_GROUPS_ARE_BOUND.to_owned());
    }
    Ok(DecisionEffects { unconfirmed_gateways, ..report.effects(&before, &configuration, pulled).await? })
}

async fn preview_recall(
    call: ReportCall,
    group_name: GroupName,
    query: RecallPreviewQuery,
) -> Result<RecallPreview, ApiError> {
    let configuration = call.configuration().await?;
    let group = scope(&call, &configuration, &group_name, false)?;
    let shown = if call.is_admin() && binds_others(&configuration, group) { None } else { group };
    let digest = parse_digest("digest", &query.digest)?;
    call.common.snapshots.wait_for(configuration.revision).await;

    let report = RecallReport { call: &call, group, shown, recalled: &[digest] };
    report
        .preview(Configuration::clone(&configuration), decision(&call, domain::DecisionKind::Recalled, digest, None))
        .await
}

/// The missing holds for the repositories from which clients have pulled one of `digests`, but where it is no longer cached.
fn holds_of_evicted(
    configuration: &Configuration,
    pulled: &Pullers,
    group: Option<GroupId>,
    digests: &[Digest],
) -> Vec<HoldRequest> {
    let is_caused = |hold: &&Hold| hold.group == group && hold.recalls.iter().any(|digest| digests.contains(digest));
    let holds: Vec<_> = configuration.holds.iter().filter(|hold| hold.is_open()).filter(is_caused).collect();

    let mut requests = BTreeSet::new();
    for puller in &pulled.pullers {
        let Some(recall) = puller.digest.parse().ok().filter(|digest| digests.contains(digest)) else { continue };
        let pulled_in = GroupId(puller.group_id);
        if !holds.iter().any(|hold| hold.name.as_str() == puller.name && hold.covers(pulled_in)) {
            let only_in = (group != Some(pulled_in)).then_some(pulled_in);
            requests.insert(HoldRequest { name: FullName::from_stored(puller.name.as_str()), only_in, recall });
        }
    }
    Vec::from_iter(requests)
}

async fn release(call: ReportCall, group_name: GroupName, request: Release) -> Result<DecisionEffects, ApiError> {
    let configuration = call.configuration().await?;
    let id = call.group(&configuration, &group_name)?.id;
    let group = Some(id);
    let reason = request.reason.as_deref().map(parse_reason).transpose()?;
    let images = parse_list("images", &request.images, |text| match parse_image("images", text)? {
        (None, _) => Err(ApiError::field("images", "must be full image names with a digest")),
        (Some(name), digest) => Ok((name, digest)),
    })?;

    let rules = configuration.policies().of(id).for_all_clients(call.now());
    let mut add = Vec::new();
    for (name, digest) in images {
        refuse_recalled(&call, id, &rules.of_image(&name), digest).await?;
        let limits = match (binds_others(&configuration, group), call.is_admin()) {
            (true, true) => groups_for_name(&call.snapshot(), &name),
            (true, false) => BTreeSet::from([group]),
            (false, _) => BTreeSet::from([None]),
        };
        add.extend(limits.into_iter().map(|only_in| domain::DigestDecision {
            name: Some(name.clone()),
            only_in,
            ..decision(&call, domain::DecisionKind::Released, digest, reason.as_ref())
        }));
    }

    let (_, unconfirmed_gateways) = store(&call, group, add, Vec::new()).await?;
    Ok(DecisionEffects { unconfirmed_gateways, ..DecisionEffects::default() })
}

/// Refuses to release a digest that is recalled, or lists a platform that is. The release would look like a success, and
/// serve nothing.
async fn refuse_recalled(call: &Call, group: GroupId, rules: &ImageRules, digest: Digest) -> Result<(), ApiError> {
    if !rules.has_recalls() {
        return Ok(());
    }

    let query = ImagesQuery { group: Some(group), digests: vec![digest] };
    let platforms = call.common.newest_available(&query).await?.platforms;
    let Some(recall) = [digest].into_iter().chain(platforms).find_map(|part| rules.recall(part)) else { return Ok(()) };

    let recall = recall.cause.and_then(|index| rules.recall(index)).unwrap_or(recall);
    let reason = recall.reason.as_ref().map(|reason| format!(" (“{reason}”)")).unwrap_or_default();
    let (recalled, author) = (short_id(&recall.digest.to_string()), account(&recall.author));
    Err(ApiError::field(
        WHOLE_OBJECT,
        format_args!(
            "{} cannot be released, because {author} has recalled {recalled}{reason}. A release never lifts a recall, \
             so undo that first",
            short_id(&digest.to_string())
        ),
    ))
}

async fn undo(call: ReportCall, group_name: GroupName, request: UndoDecisions) -> Result<DecisionEffects, ApiError> {
    let configuration =
        call.edit(|configuration| ready(undo_command(&call, &configuration, &group_name, &request))).await?;

    let unconfirmed_gateways = unconfirmed_gateways(&call, configuration.revision).await;
    Ok(DecisionEffects { unconfirmed_gateways, ..DecisionEffects::default() })
}

/// The command removes every kind of decision on its digests. It must therefore be applied only to this `configuration`,
/// or it could lift a recall that someone has just made.
fn undo_command(
    call: &Call,
    configuration: &Configuration,
    group_name: &GroupName,
    request: &UndoDecisions,
) -> Result<(Command, ChangeOptions), ApiError> {
    let group = scope(call, configuration, group_name, request.all_groups)?;
    let digests = parse_list("digests", &request.digests, |text| parse_digest("digests", text))?;

    let named = BTreeSet::from_iter(&digests);
    let mut undone: Vec<&domain::DigestDecision> = decisions(configuration, None).collect();
    undone.retain(|decision| {
        decision.group == group && named.contains(&decision.digest) && call.may_see_decision(decision)
    });

    let missing = match request.kind {
        None => "recalled or released",
        Some(DecisionKind::Recalled) => {
            undone.retain(|decision| decision.kind == domain::DecisionKind::Recalled);
            "recalled"
        }
        Some(DecisionKind::Released) => {
            if let Some(recall) = undone.iter().find(|decision| decision.kind == domain::DecisionKind::Recalled) {
                let reason = format!("{} is recalled, which already overrules any release", recall.digest);
                return Err(ApiError::field(WHOLE_OBJECT, reason));
            }
            "released"
        }
    };
    if undone.is_empty() {
        return Err(nothing_to_undo(call, configuration, group, digests[0], request.kind, missing));
    }

    let removes_only_local = needs_admin(call, configuration, group);
    if removes_only_local {
        let has_local = |digest| undone.iter().any(|other| other.digest == digest && other.is_local());
        let is_reserved = |decision: &domain::DigestDecision| {
            decision.kind == domain::DecisionKind::Recalled || !has_local(decision.digest)
        };
        if let Some(reserved) = undone.iter().find(|decision| is_reserved(decision)) {
            return Err(only_for_admins(reserved));
        }
    }

    if let Some(shown) = &request.if_recalled_by {
        let shown = Time::parse(shown.as_str()).ok_or_else(|| ApiError::invalid("if_recalled_by"))?;
        if undone.iter().any(|decision| decision.name.is_none() && decision.at > shown) {
            return Err(ApiError::outdated("the recall was not undone, because the digest has been recalled again"));
        }
    }

    let found: BTreeSet<Digest> = undone.iter().map(|decision| decision.digest).collect();
    let remove = digests.into_iter().filter(|digest| found.contains(digest)).collect();
    let command = Command::ChangeDecisions { group, add: Vec::new(), remove, hold: Vec::new(), removes_only_local };
    Ok((command, ChangeOptions::default()))
}

/// The error for a digest without a decision of `group`. `missing` names the `kind` that was looked for.
fn nothing_to_undo(
    call: &Call,
    configuration: &Configuration,
    group: Option<GroupId>,
    digest: Digest,
    kind: Option<DecisionKind>,
    missing: &str,
) -> ApiError {
    let inherited = decisions(configuration, group).find(|decision| {
        decision.digest == digest
            && domain::is_company(decision.group)
            && kind.is_none_or(|kind| kind == decision.kind.into())
            && call.may_see_decision(decision)
    });

    let reason = match (group, inherited) {
        (Some(_), Some(decision)) => return only_for_admins(decision),
        (None, Some(_)) => format!("{digest} is {missing} by the group `default`; use --group default to undo that"),
        (None, None) => format!("{digest} is not {missing} for all groups"),
        (Some(_), None) => format!("{digest} is not {missing}"),
    };
    ApiError::field(WHOLE_OBJECT, reason)
}

fn only_for_admins(domain::DigestDecision { digest, kind, group, .. }: &domain::DigestDecision) -> ApiError {
    let option = if group.is_some() { "--group default" } else { "--all-groups" };
    let reason = format!("{digest} is {} for all groups, which only an admin can undo, with {option}", kind.name());
    ApiError::field(WHOLE_OBJECT, reason)
}

/// The group in the path, or `None` if an admin acts on all groups.
fn scope(
    call: &Call,
    configuration: &Configuration,
    group_name: &GroupName,
    all_groups: bool,
) -> Result<Option<GroupId>, ApiError> {
    let group = call.group(configuration, group_name)?.id;
    if all_groups && !call.is_admin() {
        return Err(ApiError::Forbidden);
    }
    Ok((!all_groups).then_some(group))
}

/// Whether only an admin can undo or end what `group` has decided, and the caller is not one.
pub(super) fn needs_admin(call: &Call, configuration: &Configuration, group: Option<GroupId>) -> bool {
    binds_others(configuration, group) && !call.is_admin()
}

/// Whether `group` is the company, and there are other groups for its decisions to bind.
fn binds_others(configuration: &Configuration, group: Option<GroupId>) -> bool {
    group == Some(GroupId::COMPANY) && configuration.groups.len() > 1
}

/// The groups to which the company's decision under a full name is limited. It is a single `None` unless only other groups
/// have upstreams for the name, which may then be private to them.
fn groups_for_name(snapshot: &Snapshot, name: &FullName) -> BTreeSet<Option<GroupId>> {
    let sources = holds::sources(snapshot, name, |_| true);
    let groups: BTreeSet<_> = sources.iter().map(|source| Some(source.registry.registry.group)).collect();
    if groups.is_empty() || groups.contains(&Some(GroupId::COMPANY)) { BTreeSet::from([None]) } else { groups }
}

/// Stores decisions and waits for the gateways. Returns the new configuration, and the gateways that have not confirmed it.
async fn store(
    call: &ReportCall,
    group: Option<GroupId>,
    add: Vec<domain::DigestDecision>,
    hold: Vec<HoldRequest>,
) -> Result<(Configuration, Vec<String>), ApiError> {
    let command = Command::ChangeDecisions { group, add, remove: Vec::new(), hold, removes_only_local: false };
    let (_, configuration) = call.change(command).await?;
    let unconfirmed = unconfirmed_gateways(call, configuration.revision).await;
    Ok((configuration, unconfirmed))
}

/// Refuses to recall an image ID or a layer. Such a recall would look like a success, and stop nothing.
async fn refuse_blobs(call: &ReportCall, group: Option<GroupId>, digests: &[Digest]) -> Result<(), ApiError> {
    let query = ImagesQuery { group, digests: digests.to_vec() };
    let images = call.common.newest_available(&query).await?;
    let Some(blob) = images.blobs.first() else { return Ok(()) };
    Err(ApiError::field(
        WHOLE_OBJECT,
        format_args!(
            "{blob} is an image ID or a layer. A recall needs the digest of a manifest, which `docker image \
             inspect` lists under RepoDigests and `roadstead image history` shows for a tag"
        ),
    ))
}

fn parse_list<T>(
    field: &'static str,
    texts: &[String],
    parse: impl Fn(&str) -> Result<T, ApiError>,
) -> Result<Vec<T>, ApiError> {
    if !(1..=limits::DIGESTS_MAX).contains(&texts.len()) {
        return Err(ApiError::field(field, format_args!("must have 1 to {} entries", limits::DIGESTS_MAX)));
    }
    texts.iter().map(String::as_str).map(parse).collect()
}

/// Parses `DIGEST` or `FULL NAME@DIGEST`.
fn parse_image(field: &'static str, text: &str) -> Result<(Option<FullName>, Digest), ApiError> {
    let Some((name, digest)) = text.split_once('@') else { return Ok((None, parse_digest(field, text)?)) };

    let is_full = split_host(name).is_some() && split_tag(name).1.is_none() && name.parse::<ImageReference>().is_ok();
    if !is_full {
        return Err(ApiError::field(field, "must have full image names without a tag before a digest"));
    }
    Ok((Some(FullName::from_stored(name)), parse_digest(field, digest)?))
}

fn parse_reason(text: &str) -> Result<Note, ApiError> {
    text.parse().map_err(|error| ApiError::field("reason", error))
}

/// A decision with the caller as its author.
fn decision(call: &Call, kind: domain::DecisionKind, digest: Digest, reason: Option<&Note>) -> domain::DigestDecision {
    let author = call.caller.name().with_kind(call.caller.name().name);
    domain::DigestDecision { author, reason: reason.cloned(), ..domain::DigestDecision::new(kind, digest) }
}
