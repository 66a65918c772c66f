//! The page of one image: what a pull would get and why, the digests of its tag, and the actions on it.

use askama::Template;
use axum::extract::Path;
use futures::future::join_all;
use roadstead_api::forecast::pin_caveat;
use roadstead_api::{
    CheckResult, CheckState, Explanation, ExplanationQuery, FullRegistry, HistoryQuery, ImageDetails,
    ImageDetailsQuery, ImageTag, Rule, TagDigest, TeamPulls, Time, Usage, v1,
};
use roadstead_proto::image_reference::{ImageReference, with_reference};

use super::forecast::{self, Reason};
use super::history::{History, may_pin, pin_fields};
use super::{SharedImages, is_attachment, split_reference, status};
use crate::components::{Badge, Bar, Command, ImageName, Pager, Sign, State, Unavailable};
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format::{count, counted, short_id, timestamp};
use crate::pages::{audit, company, rule_form};
use crate::visit::Visit;

/// Maximum number of rows in the table of teams that pull the image. Further teams are summed up in one row.
const TEAMS_MAX: usize = 8;
/// The number of tags that are shown at first, with platforms and sizes. Those details cost one API call per tag, so
/// the full list of tags omits them.
const TAGS_SHOWN: usize = 8;
/// An image's page links to the same image in the group's other registries, unless the group has more registries than
/// this.
const REGISTRIES_MAX: usize = 7;
/// The tabs that show how to pull the image with each client: an identifier, a label, and the text that precedes the
/// image name.
const CLIENTS: [(&str, &str, &str); 4] = [
    ("docker", "docker", "docker pull"),
    ("podman", "podman", "podman pull"),
    ("kubernetes", "Kubernetes", "image:"),
    ("dockerfile", "Dockerfile", "FROM"),
];

#[derive(Template)]
#[template(path = "images/image.html")]
struct ImagePage<'a> {
    visit: &'a Visit,
    /// The name of the image, with its tag or digest.
    name: &'a str,
    registry: &'a FullRegistry,
    /// All registries of the group that owns the shown registry.
    registries: Vec<&'a FullRegistry>,
    /// What a pull gets. It is about another image if a rule replaces this one.
    explained: &'a Explanation,
    /// The image itself. Everything that shows its past or acts on it uses this.
    named: &'a Explanation,
    badge: Badge,
    summary: String,
    reasons: Vec<Reason>,
    history: Option<History<'a>>,
    details: &'a ImageDetails,
    /// The number of cached signature tags and other attachments, whether or not `details` lists them.
    attachments: usize,
    /// The size and the platforms, as text, for each of the first tags in the page's list of tags.
    contents: Vec<Option<(String, String)>>,
    shared: SharedImages<'a>,
    /// The error from reading the image's `details` from the API, if that failed. `details` is then empty.
    failure: Option<PageError>,
}

pub async fn show(visit: Visit, Path(name): Path<String>) -> Result {
    let image: ImageReference = name.parse().map_err(|_| PageError::not_found())?;
    let (written, reference) = (image.name(), image.reference.as_ref().map(ToString::to_string));
    let (repository, reference) = (written.as_str(), reference.as_deref());

    let registries = visit.registries().await?;
    let registry = choose_registry(&visit, &registries, repository).await?;
    let id = registry.common.id;

    let details_of = async |repository: &str| {
        let request = v1::SHOW_IMAGE.id(id).fields(&ImageDetailsQuery { image: repository.to_owned() });
        match visit.api.call(request).await {
            Ok(details) => (details, None),
            Err(error) => (ImageDetails::default(), Some(error)),
        }
    };
    let (mut details, mut failure) = details_of(repository).await;

    let mut shared = SharedImages::read(&visit, repository.rsplit('/').next().unwrap_or(repository)).await?;
    let is_of_image =
        |usage: &Usage| [&usage.name, &usage.image].iter().any(|name| name.as_deref() == Some(repository));
    shared.rows.retain(|row| row.usage.registry_id == Some(id) && is_of_image(&row.usage));

    let explain = |details: &ImageDetails| {
        let most_pulled = details.tags.iter().map(|tag| tag.tag.as_str()).find(|tag| !is_attachment(tag));
        let most_pulled = most_pulled.or_else(|| shared.rows.iter().find_map(|row| row.usage.tag.as_deref()));
        let reference = reference.or(most_pulled).or(details.newest_digest.as_deref()).unwrap_or("latest");
        v1::EXPLAIN.fields(&ExplanationQuery {
            registry_id: id,
            image: with_reference(repository, reference),
            team: None,
        })
    };
    let mut explained = visit.api.call(explain(&details)).await?;
    if explained.repository != repository && explained.name != repository && explained.by_rules.replaces.is_none() {
        (details, failure) = details_of(&explained.repository).await;
    }

    // Upstreams that mirror different hosts may have unrelated repositories with the same name. So the page shows
    // cached copies and tags only from the upstreams that a pull of this image would ask.
    let is_asked =
        |id| explained.by_rules.replaces.is_some() || explained.upstreams.iter().any(|upstream| upstream.id == id);
    details.stored.retain(|stored| is_asked(stored.upstream_id));
    details.tags.retain(|tag| is_asked(tag.upstream_id));
    if reference.is_none() {
        explained = visit.api.call(explain(&details)).await?;
    }

    let query = HistoryQuery { image: explained.image.clone(), registry_id: Some(id) };
    let known = visit.api.call(v1::SHOW_HISTORY.fields(&query)).await?;
    let named = explained.of_named_image(&known);
    if named.name != explained.name {
        (details, failure) = details_of(&named.name).await;
    }

    let attachments = details.tags.iter().filter(|tag| is_attachment(&tag.tag)).count();
    details.tags.retain(|tag| visit.query.has("attachments") || !is_attachment(&tag.tag));

    let name = explained.requested();
    let measured_count = if visit.query.has("tags") { 0 } else { TAGS_SHOWN };
    let served = details.tags.iter().take(measured_count).map(|tag| served_digest(&explained, tag));
    let (requested_repository, _) = split_reference(&name);
    let contents =
        join_all(served.map(|digest| read_size_and_platforms(&visit, id, requested_repository, digest))).await;
    let history = History::read(&visit, registry, &name, &named).await;

    let of_group = registries.iter().filter(|other| other.common.group_id == registry.common.group_id);
    let page = ImagePage {
        visit: &visit,
        name: &name,
        registry,
        registries: of_group.collect(),
        explained: &explained,
        named: &named,
        badge: status::badge(&explained),
        summary: status::summary(&explained, &visit.clock),
        reasons: forecast::reasons(&explained, &visit.clock),
        history,
        details: &details,
        attachments,
        contents,
        shared,
        failure,
    };
    visit.page(&name, &page)
}

/// The size and the platforms of a tag. `None` if its layers are not stored, or if rules deny the repository.
async fn read_size_and_platforms(
    visit: &Visit,
    registry_id: u64,
    repository: &str,
    digest: &str,
) -> Option<(String, String)> {
    // The query names the digest and not the tag, because a rule, such as a pin, may map the tag to a different image.
    let query = ExplanationQuery { registry_id, image: with_reference(repository, digest), team: None };
    let explained = visit.api.call(v1::EXPLAIN.fields(&query)).await.ok()?;
    forecast::size_and_platforms(&explained).map(|(size, platforms)| (size.replace(' ', "\u{a0}"), platforms))
}

fn is_explained(explained: &Explanation, tag: &ImageTag) -> bool {
    explained.by_rules.replaces.is_none()
        && tag.tag == explained.reference
        && explained.answered_by.is_none_or(|id| id == tag.upstream_id)
}

/// The digest that a pull of `tag` gets. It differs from the upstream's digest if a rule pins the tag or delays its
/// updates.
fn served_digest<'a>(explained: &'a Explanation, tag: &'a ImageTag) -> &'a str {
    match explained.digest.as_deref() {
        Some(digest) if is_explained(explained, tag) => digest,
        _ => &tag.digest,
    }
}

/// Chooses the registry for which the image is shown: the one in the URL's query, or else one that has cached the
/// image, or else one that serves its host, or else the first one.
async fn choose_registry<'a>(
    visit: &Visit,
    registries: &'a [FullRegistry],
    repository: &str,
) -> Result<&'a FullRegistry> {
    let mut wanted = visit.query.parsed::<u64>("registry");
    if wanted.is_none() && registries.len() > 1 {
        let cached = super::named(visit, repository, 20).await;
        wanted = cached.ok().and_then(|cached| cached.images.iter().find_map(|image| image.registry_id));
        let serves_host =
            |registry: &&FullRegistry| registry.mirrors.iter().any(|host| repository.starts_with(&format!("{host}/")));
        wanted = wanted.or_else(|| registries.iter().find(serves_host).map(|registry| registry.common.id));
    }

    let mut registries = registries.iter();
    registries.find(|registry| wanted.is_none_or(|id| registry.common.id == id)).ok_or_else(PageError::not_found)
}

/// Whether a pin makes the tag serve an earlier digest than `newest`.
fn is_rolled_back(explained: &Explanation, newest: &TagDigest, served: &str) -> bool {
    let is_earlier = explained.by_rules.history.iter().any(|seen| seen.digest == served && seen != newest);
    explained.pin().is_some() && is_earlier
}

/// Whether a pin names a digest that is not cached and that the tag has never had, so that it may not exist.
fn is_unknown_pin(explained: &Explanation, served: &str) -> bool {
    let is_in_history = explained.by_rules.history.iter().any(|seen| seen.digest == served);
    explained.pin().is_some() && !is_in_history && pin_caveat(explained).is_some()
}

fn sign_of(result: &CheckResult) -> Sign {
    status::check_sign(result.state, result.has_passed)
}

impl ImagePage<'_> {
    /// The page's image name without its tag or digest. It includes the host, if the name has one.
    fn repository(&self) -> &str {
        split_reference(self.name).0
    }

    fn address(&self, name: &str) -> String {
        ImageName::address(name, Some(self.registry.common.id))
    }

    fn who(&self, digest: Option<&str>) -> String {
        let name = &self.named.name;
        let image = match digest {
            Some(digest) => with_reference(name, digest),
            None => name.clone(),
        };
        super::who_address(self.registry.common.group_id, &image)
    }

    fn may_pin(&self) -> bool {
        may_pin(self.visit, self.registry.common.group_id, self.named)
    }

    /// The group's own pin of the tag, even if it has no effect.
    fn stated_pin(&self) -> Option<&Rule> {
        let by_rules = &self.named.by_rules;
        let pin = self.named.pin().or(by_rules.overruled_pin.as_ref()).or(by_rules.dormant_pin.as_ref());
        pin.filter(|pin| pin.group.is_none())
    }

    fn has_inherited_recall(&self) -> bool {
        let recall = self.explained.by_rules.recall.as_ref();
        recall.is_some_and(|recall| company::is_inherited(recall.group_id, self.registry.common.group_id))
    }

    /// The form that pins the tag to the digest that it serves, or served until it was deleted. `None` if there is
    /// nothing to pin.
    fn pin_address(&self) -> Option<String> {
        let digest = status::permitted(self.named).filter(|_| self.history.is_some())?;
        Some(rule_form::address(self.registry.common.id, &pin_fields(self.named, digest, self.name)))
    }

    /// The label and URL of the link to the recall. It is for the served digest, or else for the newest one. After a
    /// rollback or a recall, the served digest is the last good one, which must not be recalled by mistake.
    fn recall_link(&self) -> Option<(&'static str, String)> {
        let explained = self.named;
        let newest = explained.by_rules.history.first();
        let recall = explained.by_rules.recall.as_ref();
        let (label, digest) = match (status::served(explained), recall) {
            (Some(digest), _) if let Some(newest) = newest.filter(|seen| is_rolled_back(explained, seen, digest)) => {
                (if newest.is_recalled() { "View recall" } else { "Recall newest image…" }, newest.digest.as_str())
            }
            (Some(digest), _) if !self.is_fallback(digest) && !is_unknown_pin(explained, digest) => ("Recall…", digest),
            (_, Some(recall)) => ("View recall", recall.digest.as_str()),
            (Some(_), None) => return None,
            (None, None) => match newest {
                Some(seen) if seen.is_recalled() => ("View recall", seen.digest.as_str()),
                Some(seen) => ("Recall…", seen.digest.as_str()),
                None => ("Recall…", explained.digest.as_deref()?),
            },
        };
        Some((label, self.who(Some(digest))))
    }

    /// Whether the tag gets `served` because a recall or a hold keeps a newer digest from it.
    fn is_fallback(&self, served: &str) -> bool {
        let mut newer = self.named.by_rules.history.iter().take_while(|seen| seen.digest != served);
        newer.any(|seen| seen.is_recalled() || seen.awaits_acceptance || seen.awaits_confirmation)
    }

    /// The check results that are shown in full. Those of a tag's digests are in its table, unless they have failed.
    fn detailed_checks(&self) -> Vec<&CheckResult> {
        let is_in_table = |result: &CheckResult| {
            self.named.by_rules.required_checks.contains(&result.check)
                && !matches!(result.state, CheckState::Failed | CheckState::Accepted)
        };
        self.named.by_rules.checks.iter().filter(|result| !is_in_table(result)).collect()
    }

    /// The label and URL of the link that shows or hides signature tags. `None` if the image has none.
    fn attachments_link(&self) -> Option<(String, String)> {
        if self.attachments == 0 {
            return None;
        }

        let (verb, value) = if self.visit.query.has("attachments") { ("Hide", "") } else { ("Show", "yes") };
        let link = self.visit.query.clone().with("attachments", value).with("tags", "").link(self.visit.uri.path());
        Some((format!("{verb} {}", counted(self.attachments as u64, "signature or attachment tag")), link + "#tags"))
    }

    /// The form for a group rule that denies all tags of the image. An upstream's filter would not be enough, because
    /// the next upstream could still serve the name.
    fn deny_address(&self) -> String {
        rule_form::address(self.registry.common.id, &Fields::of("effect", "deny").with("image", &self.named.name))
    }

    fn address_in(&self, registry: &FullRegistry) -> String {
        ImageName::address(self.name, Some(registry.common.id))
    }

    fn address_of(&self, tag: &ImageTag) -> String {
        self.address(&with_reference(self.repository(), &tag.tag))
    }

    fn audit_address(&self, team: &str) -> String {
        let query = Fields::of("kind", "pull").with("image", self.repository());
        query.with("who", audit::of_team(team)).with("days", 30).link("/ui/audit")
    }

    fn command(&self, start: &str, pull_name: &str) -> Command {
        let option = if start.starts_with("podman") && !self.visit.is_secure() { " --tls-verify=false" } else { "" };
        Command::new(format!("{start}{option} {}/{pull_name}", self.visit.quoted_host()))
    }

    fn may_change(&self) -> bool {
        self.visit.may_change(self.registry.common.group_id)
    }

    fn offers_download(&self) -> bool {
        let explained = self.explained;
        let is_stored = explained.answered_by.is_some() && forecast::complete_images(explained).next().is_some();
        self.may_change() && !forecast::is_denied(explained) && !is_stored
    }

    /// The same request as a download: it looks the tag up whatever its TTL is.
    fn offers_check(&self) -> bool {
        self.may_change() && !forecast::is_denied(self.explained) && !self.explained.reference.contains(':')
    }

    fn is_shown(&self, tag: &ImageTag) -> bool {
        is_explained(self.explained, tag)
    }

    fn replacement(&self) -> Option<ImageName> {
        Some(ImageName::new(&self.explained.replacement()?).linked(Some(self.registry.common.id)))
    }

    fn counterpart(&self) -> Option<ImageName> {
        let tag = self.details.tags.iter().find(|tag| self.is_shown(tag))?;
        Some(ImageName::new(tag.counterpart.as_ref()?).linked(Some(self.registry.common.id)))
    }

    fn tags(&self) -> Vec<&ImageTag> {
        self.pager().of(&self.details.tags).iter().collect()
    }

    fn content(&self, row: &usize) -> Option<&(String, String)> {
        self.contents.get(*row)?.as_ref()
    }

    fn pager(&self) -> Pager {
        Pager::first(TAGS_SHOWN, self.visit.uri.path(), &self.visit.query, "tags", self.details.tags.len())
    }

    /// Says when the upstream is next asked for a cached tag. With the default TTL, that is nearly always the next pull.
    fn freshness(&self, tag: &ImageTag) -> String {
        let time = |until: &Time| forecast::near_time(&self.visit.clock, until);
        match &tag.fresh_until {
            None => "Never".to_owned(),
            Some(until) if timestamp(until) > self.visit.clock.now => time(until),
            Some(_) => "On the next pull".to_owned(),
        }
    }

    /// For the last failed pull of the image: the URL of the page that explains it, and a sentence with its time.
    fn last_failure(&self) -> Option<(String, State)> {
        let story = self.explained.last_failure.as_ref()?;
        let text = format!("A pull failed {}.", forecast::past_time(&self.visit.clock, &story.at));
        Some((Fields::of("q", &story.request_id).link("/ui/why"), State::new(Sign::Warn, text)))
    }

    fn pulls(&self) -> u64 {
        self.details.teams.iter().map(|team| team.pulls).sum()
    }

    fn teams(&self) -> &[TeamPulls] {
        &self.details.teams[..self.details.teams.len().min(TEAMS_MAX)]
    }

    /// The last row of the table of teams: how many teams did not fit in the table, and the sum of their pulls.
    fn other_teams(&self) -> Option<(String, String)> {
        let others = self.details.teams.get(TEAMS_MAX..).filter(|others| !others.is_empty())?;
        Some((counted(others.len() as u64, "other"), count(others.iter().map(|team| team.pulls).sum::<u64>())))
    }

    fn bar(&self, team: &TeamPulls) -> Bar {
        Bar::compared(team.pulls, self.details.teams.first().map_or(0, |first| first.pulls))
    }

    /// The cached copies of the shown tag or digest, each as `<upstream ID>/<repository>:<tag>`. The form that removes
    /// them from the cache submits these values.
    fn cached_copies(&self) -> Vec<String> {
        let is_cached = |id: u64| {
            let has_tag = self.details.tags.iter().any(|tag| tag.upstream_id == id && tag.tag == self.named.reference);
            let mut asked = self.explained.upstreams.iter().filter(|upstream| upstream.id == id);
            let has_copy = asked.any(|upstream| upstream.cached || upstream.reserved || upstream.evicted);
            has_tag || (has_copy && self.explained.by_rules.replaces.is_none())
        };
        let own = self.details.stored.iter().filter(|stored| is_cached(stored.upstream_id));
        let reference = &self.name[self.repository().len()..];
        own.map(|stored| format!("{}/{}{reference}", stored.upstream_id, stored.image)).collect()
    }

    /// The image's tag, or its digest in shortened form.
    fn reference(&self) -> String {
        let reference = &self.named.reference;
        if reference.contains(':') { short_id(reference) } else { reference.clone() }
    }
}
