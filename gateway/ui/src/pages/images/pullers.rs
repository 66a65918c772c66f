//! The page that shows who pulled an image, a digest, or the images that have a finding such as a CVE. For a digest, it
//! has the forms that recall and release it.

use std::collections::BTreeSet;

use askama::Template;
use axum::response::{IntoResponse as _, Redirect};
use http::StatusCode;
use roadstead_api::forecast::recall_sentence;
use roadstead_api::{
    DecisionEffects, DecisionKind, DigestDecision, GroupName, Machines, Puller, Pullers, PullersQuery, PullersSubject,
    RepositoryHold, Time, UsageFormat, v1,
};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::name::{split_host, split_tag};
use roadstead_proto::image_reference::ImageReference;

use super::new_images::NewImageTable;
use super::recall_outlook::RecallOutlook;
use super::status::decision_badge;
use super::{WHO_PATH as PATH, search_address, who_address};
use crate::components::{Badge, Form, ImageName, Pager, Sign, State};
use crate::error::Result;
use crate::format::{self, counted, short_id};
use crate::pages::company;
use crate::pages::holds::{accept_link, holds_of};
use crate::visit::Visit;

/// The entries that are read at once. That is enough for all projects of a large company to have pulled one image.
const ENTRIES_READ: usize = 3000;
/// The most refused clients that the page lists.
const REFUSED_SHOWN: usize = 100;
/// The number of digests that are shown at first for an image or a finding.
const DIGESTS_SHOWN: usize = 10;

#[derive(Template)]
#[template(path = "images/who.html")]
struct WhoPage<'a> {
    visit: &'a Visit,
    title: &'a str,
    /// The group that was searched; `None` for all groups.
    group: Option<u64>,
    /// Whether the visitor can choose between this group and all groups.
    has_other_groups: bool,
    answer: &'a Pullers,
    /// One client's row for each pulled digest. Empty if the page is about a single digest.
    pulled_digests: Vec<&'a Puller>,
    /// The image's name, if all clients pulled the same one. The rows then leave it out.
    only_image: Option<ImageName>,
    /// Whether the rows need a column for the digest.
    has_several_digests: bool,
    digest_rows: Pager,
    rows: Pager,
    machine_rows: Pager,
    form: Form,
    effects: Option<DecisionEffects>,
    /// The holds of the repositories that the page is about, sorted by name.
    holds: Vec<RepositoryHold>,
    /// The tags that are pinned to the digest.
    pinned_tags: Vec<String>,
    /// What a recall would do. `None` unless the page offers one.
    outlook: Option<RecallOutlook>,
}

/// Replaces the answer if the API cannot tell which digest or image is meant.
#[derive(Template)]
#[template(path = "images/unresolved.html")]
struct UnresolvedPage<'a> {
    text: &'a str,
    /// Completes a sentence whose subject is `text`.
    reason: &'a str,
    group: &'a str,
}

/// The group in which the page's forms recall or release a digest.
pub(super) fn group(visit: &Visit) -> u64 {
    visit.query.parsed("group").unwrap_or(visit.caller.group_id)
}

/// The digest in the page's URL, if it is a full one.
pub(super) fn digest(visit: &Visit) -> Option<String> {
    match PullersSubject::of(visit.query.text("image")) {
        PullersSubject::Digest(digest) => Some(digest.to_string()),
        _ => None,
    }
}

/// The repository in the page's URL, if that has a full name before a digest.
pub(super) fn repository(visit: &Visit) -> Option<&str> {
    let (image, _) = visit.query.text("image").split_once('@')?;
    let (name, _) = split_tag(image);
    (split_host(name).is_some() && name.parse::<ImageReference>().is_ok()).then_some(name)
}

/// Whether the page's URL names its group by path. The page and its forms need the ID.
pub(super) fn has_group_path(visit: &Visit) -> bool {
    visit.query.has("group") && visit.query.parsed::<u64>("group").is_none()
}

pub async fn show(visit: Visit) -> Result {
    if has_group_path(&visit) {
        let query = visit.query.clone().with("group", visit.chosen_group().await?);
        return Ok(Redirect::to(&query.link(PATH)).into_response());
    }
    page(&visit, Form::default(), None).await
}

pub(super) async fn page(visit: &Visit, form: Form, effects: Option<DecisionEffects>) -> Result {
    let image = visit.query.text("image");
    // The search covers all groups that it can. Otherwise a digest that only other groups have pulled would look unused.
    let has_other_groups = visit.caller.role.audits_all_groups() && visit.has_groups();
    let searched = if has_other_groups && !visit.query.has("group") { None } else { Some(group(visit)) };
    let query = PullersQuery {
        image: Some(image.to_owned()),
        group_id: searched.map(GroupName::Id),
        // The search for machines is slow, so it runs only on request, and never delays the result of a recall.
        with_machines: (visit.query.has("find_machines") && effects.is_none()).then_some(true),
        machines_before: visit.query.optional("before"),
        cursor: visit.query.optional("cursor"),
        limit: Some(ENTRIES_READ),
        ..PullersQuery::default()
    };
    if visit.query.has("csv") {
        let query = PullersQuery {
            image: query.image,
            group_id: query.group_id,
            format: Some(UsageFormat::Csv),
            with_machines: Some(true),
            ..PullersQuery::default()
        };
        return visit.download(v1::SHOW_PULLERS.fields(&query), "pulls").await;
    }

    let answer = match visit.api.call(v1::SHOW_PULLERS.fields(&query)).await {
        Err(error) if error.status == StatusCode::BAD_REQUEST && error.field.as_deref() == Some("image") => {
            let page = UnresolvedPage { text: image, reason: &error.message, group: visit.query.text("group") };
            return visit.page("Pull history", &page);
        }
        answer => answer?,
    };

    // The forms act on the digest in the URL. It must be the full one, so that its meaning cannot change.
    let name = image.rsplit_once('@').map(|(name, _)| name);
    if let Some(full) = &answer.digest
        && digest(visit).is_none()
    {
        let image = name.map_or_else(|| full.clone(), |name| format!("{name}@{full}"));
        return Ok(Redirect::to(&visit.query.clone().with("image", image).link(PATH)).into_response());
    }

    let title = match (&answer.digest, name) {
        (Some(digest), None) => format!("Digest {}", short_id(digest)),
        _ => image.to_owned(),
    };
    let pulled_digests = if answer.digest.is_some() { Vec::new() } else { one_per_digest(&answer.pullers) };
    let machines = answer.machines.as_ref().map_or(0, |machines| machines.found.len());
    let mut page = WhoPage {
        visit,
        title: &title,
        group: searched,
        has_other_groups,
        answer: &answer,
        digest_rows: Pager::first(DIGESTS_SHOWN, PATH, &visit.query, "digests", pulled_digests.len()),
        pulled_digests,
        only_image: only_image(&answer.pullers),
        has_several_digests: has_several_digests(&answer),
        rows: Pager::page(PATH, &visit.query, "clients", answer.pullers.len()),
        machine_rows: Pager::page(PATH, &visit.query, "machines", machines),
        form,
        holds: read_holds(visit, effects.as_ref()).await,
        pinned_tags: pinned_tags(visit, answer.digest.as_deref()).await,
        effects,
        outlook: None,
    };
    if let Some(digest) = &answer.digest
        && page.offers_recall()
    {
        // A recall for all groups has the same effect as the company's.
        page.outlook = Some(RecallOutlook::read(visit, searched.unwrap_or(GroupId::COMPANY.0), digest).await);
    }
    visit.page(&title, &page)
}

/// The holds that a recall has just caused, or else those of the repository in the page's URL.
async fn read_holds(visit: &Visit, effects: Option<&DecisionEffects>) -> Vec<RepositoryHold> {
    if let Some(effects) = effects.filter(|effects| !effects.holds.is_empty()) {
        let mut holds = effects.holds.clone();
        holds.sort_by(|left, right| left.name.cmp(&right.name));
        return holds;
    }

    // The page is still needed for a recall if the holds cannot be read.
    let Some(name) = repository(visit) else { return Vec::new() };
    holds_of(visit, group(visit), name).await.unwrap_or_default()
}

async fn pinned_tags(visit: &Visit, digest: Option<&str>) -> Vec<String> {
    let Some(digest) = digest else { return Vec::new() };
    // The page is still needed for a recall if the rules cannot be read.
    let rules = visit.api.call(v1::LIST_GROUP_RULES.id(GroupName::Id(group(visit)))).await.unwrap_or_default();
    rules.iter().filter_map(|rule| rule.tag_pinned_to(digest)).collect()
}

/// Keeps the most recent row of each digest in each group, the most recently pulled digest first.
fn one_per_digest(pullers: &[Puller]) -> Vec<&Puller> {
    let mut rows: Vec<&Puller> = pullers.iter().filter(|puller| !puller.digest.is_empty()).collect();
    rows.sort_by(|left, right| right.last_at.as_str().cmp(left.last_at.as_str()));

    let mut seen = BTreeSet::new();
    rows.retain(|&puller| seen.insert((puller.group_id, &puller.digest)));
    rows
}

fn only_image(pullers: &[Puller]) -> Option<ImageName> {
    let names: BTreeSet<String> = pullers.iter().flat_map(Puller::tagged_names).collect();
    if names.len() > 1 {
        return None;
    }
    Some(ImageName::new(names.first()?).linked(None))
}

/// The searched digest counts too, because clients may have pulled it through an index that has another one.
fn has_several_digests(answer: &Pullers) -> bool {
    let pulled = answer.pullers.iter().map(|puller| &puller.digest);
    let digests: BTreeSet<&String> = pulled.chain(&answer.digest).collect();
    digests.len() > 1
}

impl WhoPage<'_> {
    /// The decision that applies in the whole of the searched scope.
    fn decision(&self) -> Option<&DigestDecision> {
        self.answer.decision.as_ref().filter(|decision| self.group.is_some() || self.is_for_all_groups(decision))
    }

    fn is_for_all_groups(&self, decision: &DigestDecision) -> bool {
        company::is_for_all_groups(self.visit, decision.group_id) && decision.only_in.is_none()
    }

    fn recall(&self) -> Option<&DigestDecision> {
        self.decision().filter(|decision| decision.kind == DecisionKind::Recalled)
    }

    /// If all groups were searched and only some have recalled the digest, the URL of the page in one of those.
    fn partial_recall(&self) -> Option<String> {
        let decision = self.answer.decision.as_ref().filter(|decision| decision.kind == DecisionKind::Recalled)?;
        let group = decision.only_in.or(decision.group_id).filter(|_| self.decision().is_none())?;
        Some(who_address(group, &decision.digest))
    }

    fn badges(&self) -> Vec<Badge> {
        let mut badges = Vec::from_iter(self.decision().map(|decision| decision_badge(decision.kind)));
        if !self.answer.missing.is_empty() {
            badges.push(Badge::new(Sign::Warn, "Incomplete results"));
        }
        badges
    }

    fn summary(&self) -> String {
        let answer = self.answer;
        let mut sentences = Vec::new();
        if let Some(decision) = self.decision() {
            let when = format!("on {}", self.visit.clock.exact_text(format::timestamp(&decision.at)));
            sentences.push(match decision.kind {
                DecisionKind::Recalled => recall_sentence(decision, &when),
                DecisionKind::Released => {
                    let reason = decision.reason.as_ref().map(|reason| format!(": “{reason}”")).unwrap_or_default();
                    format::sentence(&format!(
                        "{} by {} {when}{reason}",
                        decision.kind,
                        format::account(&decision.author)
                    ))
                }
            });
            if self.group.is_some_and(|group| company::is_inherited(decision.group_id, group)) {
                sentences.push("This is the company’s decision.".to_owned());
            }
            if self.visit.has_groups() && self.is_for_all_groups(decision) {
                sentences.push("This applies to all groups.".to_owned());
            }
        }

        let teams = answer.summary();
        sentences.push(match (&answer.scans, answer.pullers.is_empty()) {
            _ if self.is_partial() => format!("The results have several parts. This one has pulls by {teams}."),
            (Some(_), true) => "No stored scan of a pulled image reports this finding.".to_owned(),
            (Some(_), false) => format!("Images with this finding were pulled by {teams} in the last 90 days."),
            (None, true) => "No pulls recorded in the last 90 days.".to_owned(),
            (None, false) => format!("Pulled by {teams} in the last 90 days."),
        });
        if !answer.refused.is_empty() {
            sentences.push("Some clients were refused and may have pulled directly from the origin.".to_owned());
        }
        sentences.join(" ")
    }

    /// Whether the answer is too long to be read at once, so that other parts precede or follow this one.
    fn is_partial(&self) -> bool {
        self.answer.next_cursor.is_some() || self.visit.query.has("cursor")
    }

    /// The URL of the part of the results that begins at `cursor`. An empty one stands for the first part.
    fn part_address(&self, cursor: &str) -> String {
        self.visit.query.clone().with("cursor", cursor).with("clients", "").with("digests", "").link(PATH)
    }

    /// What the search does not cover, even if the API reports no gaps.
    fn limits(&self) -> Vec<String> {
        let mut limits = Vec::new();
        if let Some(scans) = &self.answer.scans {
            limits.push(format!(
                "Scan coverage: {} of {} in use. Images that were never scanned, and vulnerabilities published after \
                 an image’s last scan, cannot be found.",
                format::count(scans.images_in_use.saturating_sub(scans.unscanned)),
                counted(scans.images_in_use, "image")
            ));
        }
        limits.push(
            "Roadstead does not know about pulls that bypassed it, and keeps pull records for 90 days. A machine may \
             still be running an image that it pulled earlier."
                .to_owned(),
        );
        if self.answer.digest.is_some() && self.answer.pullers.is_empty() && !self.is_partial() {
            limits.push(
                "Image IDs and layer digests are not searched. Use the manifest digest, which Docker lists under \
                 RepoDigests."
                    .to_owned(),
            );
        }
        limits
    }

    /// The URL of the same search in all groups, if the visitor can widen it.
    fn all_groups_address(&self) -> Option<String> {
        (self.has_other_groups && self.group.is_some()).then(|| search_address(self.visit.query.text("image")))
    }

    fn csv_address(&self) -> Option<String> {
        let has_rows = !self.answer.is_empty() || self.is_partial();
        has_rows.then(|| self.visit.query.clone().with("csv", "yes").link(PATH))
    }

    /// `None` if the machines have not been searched for.
    fn machines(&self) -> Option<&Machines> {
        self.answer.machines.as_ref()
    }

    /// The URL that starts the search for machines, or continues it where this page's search has stopped.
    fn machines_address(&self) -> String {
        let before = self.machines().and_then(|machines| machines.looked_back_to.as_ref());
        let query = self.visit.query.clone().with("find_machines", "yes").with("machines", "");
        query.with("before", before.map_or("", Time::as_str)).link(PATH) + "#machines"
    }

    /// The full name of each held repository, with the URL of the form that accepts it if the visitor may use that.
    fn held_repositories(&self) -> Vec<(&str, Option<String>)> {
        let of_each = self.holds.chunk_by(|left, right| left.name == right.name);
        of_each.map(|holds| (holds[0].name.as_str(), accept_link(self.visit, group(self.visit), holds))).collect()
    }

    /// Whether a recall on this page binds all groups without being asked to.
    fn recalls_in_all_groups(&self) -> bool {
        self.group.is_none_or(|group| self.visit.binds_others(group))
    }

    fn reach_of_release(&self) -> &'static str {
        company::reach_of_release(self.visit, group(self.visit))
    }

    /// The images that appeared after the one that has just been recalled.
    fn later_images(&self) -> Option<NewImageTable<'_>> {
        NewImageTable::new(self.visit, self.group, &self.effects.as_ref()?.later)
    }

    /// Whether the page offers to recall or release a digest.
    fn has_form(&self) -> bool {
        self.answer.digest.is_some() && self.visit.is_maintainer()
    }

    fn offers_recall(&self) -> bool {
        self.has_form() && self.recall().is_none() && !self.is_release()
    }

    fn is_release(&self) -> bool {
        self.visit.query.has("release") && self.effects.is_none()
    }

    fn shown_digests(&self) -> Vec<&Puller> {
        self.digest_rows.of(&self.pulled_digests).to_vec()
    }
}

/// The URL of the page for the digest that a client pulled.
fn digest_address(puller: &Puller) -> String {
    who_address(puller.group_id, &format!("{}@{}", puller.name, puller.digest))
}
