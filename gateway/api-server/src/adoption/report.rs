//! Adds up pulls by week, team and image. The sums distinguish hardened (security-minimised) images, images with a
//! hardened replacement, and all others.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use roadstead_api::{
    Adoption, AdoptionCounts, AdoptionWeek, Counterpart, HardenedUpstream, ReplaceableImage, TeamAdoption,
};
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::name::Tag;
use roadstead_proto::records::statistics::Counts;
use tokio::time::Instant;

use super::closest_tag::{closest_tag, newer_tag};
use super::counterparts::{Candidate, GroupUpstreams};
use super::tag_lists::{TagList, TagLists};
use super::weeks::{AccountPulls, AccountTotal, PulledImage, TeamCache, WeekOfPulls, puller_counts, requests};
use super::work_limit::WorkLimit;

/// How long one report waits in total for the tag lists of hardened upstreams.
const LISTS_WAIT: Duration = Duration::from_secs(5);
/// One report looks for hardened replacements of at most this many images.
const IMAGES_MAX: usize = 100_000;
/// Maximum number of teams in a report. Each team has counts for every week. A token that no named team has is a team
/// of its own.
const TEAMS_MAX: usize = 10_000;
/// Maximum number of (image, puller) rows in a report. Each row takes some 150 bytes in the response.
const PULLERS_MAX: usize = 250_000;

/// The result of the search for a hardened image that could replace a pulled image.
enum Lookup {
    Found(Counterpart),
    Absent,
    Unchecked,
    Failed,
}

/// Accumulates the report on the adoption of hardened images, one week of pulls at a time.
pub struct AdoptionReport<'a> {
    lists: &'a TagLists,
    team_names: TeamCache<'a>,
    wait_until: Instant,
    work: WorkLimit,
    groups: HashMap<GroupId, GroupUpstreams>,
    /// All upstreams by ID, including those that no registry uses any more.
    upstreams: HashMap<UpstreamId, &'a Upstream>,
    lookups: HashMap<PulledImage, Lookup>,
    /// The totals of each week, the newest first. The per-week counts in `teams` have the same order.
    weeks: Vec<AdoptionWeek>,
    teams: HashMap<(GroupId, String), Vec<AdoptionCounts>>,
    replaceable: HashMap<(PulledImage, RegistryId, String), Counts>,
    is_complete: bool,
}

impl<'a> AdoptionReport<'a> {
    /// Creates an empty report for `group`, or for all groups if it is `None`.
    pub fn new(
        lists: &'a TagLists,
        configuration: &'a Configuration,
        snapshot: &Snapshot,
        group: Option<GroupId>,
    ) -> Self {
        let mut groups = GroupUpstreams::of_all_groups(snapshot);
        groups.retain(|id, _| group.is_none_or(|group| group == *id));
        Self {
            lists,
            team_names: TeamCache::new(configuration),
            wait_until: Instant::now() + LISTS_WAIT,
            work: WorkLimit::default(),
            is_complete: groups.values().all(GroupUpstreams::is_fully_searched),
            groups,
            upstreams: configuration.upstreams.iter().map(|upstream| (upstream.id, upstream)).collect(),
            lookups: HashMap::new(),
            weeks: Vec::new(),
            teams: HashMap::new(),
            replaceable: HashMap::new(),
        }
    }

    /// Makes the report use only tag lists that are already cached. Missing lists are still fetched in the background.
    #[must_use]
    pub fn without_waiting(self) -> Self {
        Self { wait_until: Instant::now(), ..self }
    }

    /// Adds a week. Weeks must be added from the newest to the oldest.
    pub async fn add(&mut self, week: WeekOfPulls) {
        self.look_up(&week.pulls).await;

        let counts = AdoptionCounts::default();
        self.weeks.push(AdoptionWeek { from: week.from.to_string(), to: week.to.to_string(), counts });
        self.count(self.weeks.len() - 1, week);
    }

    /// Adds one week's refused requests to the report. Must be called after the pulls of all weeks were added.
    /// `position` is the week's index, with 0 for the newest week.
    pub async fn add_refused(&mut self, position: usize, mut week: WeekOfPulls) {
        // Looking up a hardened replacement sends the image's name to an upstream. A refused image may have a private
        // name, and the rule may exist precisely to keep that name secret. So only harmless names are kept: Docker
        // Hub's official images, and names that were already looked up.
        week.pulls.retain(|pulled| {
            pulled.image.repository.as_str().starts_with("library/") || self.lookups.contains_key(&pulled.image)
        });
        self.look_up(&week.pulls).await;
        // A request counts unless its image is known to have no counterpart. Otherwise an outage of the hardened upstream
        // would raise the share of hardened pulls.
        week.pulls.retain(|pulled| !matches!(self.lookups.get(&pulled.image), None | Some(Lookup::Absent)));
        self.count(position, week);
    }

    fn count(&mut self, position: usize, week: WeekOfPulls) {
        self.is_complete &= week.is_complete;
        for AccountPulls { image, registry, account, counts } in week.pulls {
            let is_hardened = self.is_hardened(image.group, image.upstream);
            let is_replaceable = matches!(self.lookups.get(&image), Some(Lookup::Found(_)));
            let pulls = AdoptionCounts {
                pulls: requests(counts),
                hardened_pulls: if is_hardened { counts.pulls } else { 0 },
                replaceable_pulls: if is_replaceable { requests(counts) } else { 0 },
            };

            self.weeks[position].counts = self.weeks[position].counts.sum(pulls);
            if !account.is_empty() {
                self.add_to_team(image.group, &account, position, pulls);
            }

            if is_replaceable {
                let key = (image, registry, account);
                if self.replaceable.len() < PULLERS_MAX || self.replaceable.contains_key(&key) {
                    self.replaceable.entry(key).or_default().add(counts);
                } else {
                    self.is_complete = false;
                }
            }
        }

        for AccountTotal { group, upstream, account, pulls } in week.account_totals {
            let hardened_pulls = if self.is_hardened(group, upstream) { pulls } else { 0 };
            self.add_to_team(group, &account, position, AdoptionCounts { pulls, hardened_pulls, replaceable_pulls: 0 });
        }
    }

    fn is_hardened(&self, group: GroupId, upstream: UpstreamId) -> bool {
        self.upstreams.get(&upstream).is_some_and(|source| source.is_hardened_for(group))
    }

    /// Searches for the hardened replacement of each pulled image. An image is searched only once, so that all weeks of
    /// the report show the same replacement.
    async fn look_up(&mut self, pulls: &[AccountPulls]) {
        let mut searches = Vec::new();
        for AccountPulls { image, .. } in pulls {
            let Some(source) = self.upstreams.get(&image.upstream) else { continue };
            if source.is_hardened_for(image.group) {
                continue;
            }
            let Some(group) = self.groups.get_mut(&image.group) else { continue };
            if self.lookups.contains_key(image) {
                continue;
            }

            if self.lookups.len() >= IMAGES_MAX {
                self.is_complete = false;
                break;
            }
            let Some(candidates) = self.work.run(|| group.candidates(image, &source.settings)).await else {
                self.is_complete = false;
                break;
            };
            self.lookups.insert(image.clone(), Lookup::Unchecked);
            searches.push((image, candidates));
        }

        let candidates: Vec<&Candidate> = searches.iter().flat_map(|(_, candidates)| candidates).collect();
        self.lists.load(candidates, self.wait_until).await;

        for (image, candidates) in &searches {
            let lookup = self.work.run(|| first_counterpart(self.lists, image, candidates)).await;
            self.is_complete &= lookup.is_some();
            self.lookups.insert(PulledImage::clone(image), lookup.unwrap_or(Lookup::Absent));
        }
    }

    fn add_to_team(&mut self, group: GroupId, account: &str, week: usize, mut pulls: AdoptionCounts) {
        // Refused requests are never rolled up. Counting the older ones would inflate the share of the recent weeks.
        if week >= TeamAdoption::RECENT_WEEKS {
            pulls.replaceable_pulls = 0;
        }

        let key = (group, self.team_names.of(group, account));
        if self.teams.len() >= TEAMS_MAX && !self.teams.contains_key(&key) {
            self.is_complete = false;
            return;
        }

        let weeks = self.teams.entry(key).or_default();
        weeks.resize(self.weeks.len(), AdoptionCounts::default());
        weeks[week] = weeks[week].sum(pulls);
    }

    pub fn finish(mut self) -> Adoption {
        let hardened = self.groups.values().flat_map(GroupUpstreams::hardened).map(|view| &view.upstream);
        let names: BTreeMap<_, _> = hardened.map(|upstream| (upstream.id.0, upstream.settings.name.clone())).collect();
        Adoption {
            hardened_upstreams: names.into_iter().map(|(id, name)| HardenedUpstream { id, name }).collect(),
            total: self.weeks.iter().map(|week| week.counts).fold(AdoptionCounts::default(), AdoptionCounts::sum),
            teams: teams(self.teams, self.weeks.len()),
            weeks: self.weeks.into_iter().rev().collect(),
            images: images(self.replaceable, &self.lookups, &mut self.team_names),
            unchecked_images: self.lookups.values().filter(|lookup| matches!(lookup, Lookup::Unchecked)).count() as u64,
            failed_images: self.lookups.values().filter(|lookup| matches!(lookup, Lookup::Failed)).count() as u64,
            is_complete: self.is_complete,
            ..Adoption::default()
        }
    }
}

/// Finds a hardened image that can replace `image`. The first pass searches all candidate repositories for the version
/// that was pulled. The second pass accepts a newer version.
fn first_counterpart(lists: &TagLists, image: &PulledImage, candidates: &[Candidate]) -> Lookup {
    let mut lookup = Lookup::Absent;
    for is_newer in [false, true] {
        for candidate in candidates {
            let is_allowed = |tag: &Tag| candidate.allows(Some(tag));
            let tag = candidate.tag.clone().or_else(|| match lists.get(candidate) {
                Some(TagList::Listed(tags)) if is_newer => newer_tag(image.tag.as_ref()?, &tags, is_allowed).cloned(),
                Some(TagList::Listed(tags)) => closest_tag(image.tag.as_ref()?, &tags, is_allowed).cloned(),
                Some(TagList::Failed) => {
                    lookup = Lookup::Failed;
                    None
                }
                None => {
                    lookup = Lookup::Unchecked;
                    None
                }
            });

            if let Some(tag) = tag {
                let upstream_id = candidate.view.upstream.id.0;
                let image = candidate.repository.to_string();
                let name = candidate.view.full_name(&candidate.repository).into();
                return Lookup::Found(Counterpart { upstream_id, image, name, tag: tag.to_string(), is_newer });
            }
        }

        // The second pass, which accepts a newer version, is skipped if a tag list was unavailable. That list might
        // contain the exact version that was pulled.
        if !matches!(lookup, Lookup::Absent) {
            break;
        }
    }
    lookup
}

fn teams(by_team: HashMap<(GroupId, String), Vec<AdoptionCounts>>, week_count: usize) -> Vec<TeamAdoption> {
    let mut teams = Vec::new();
    for ((group, name), mut weeks) in by_team {
        weeks.resize(week_count, AdoptionCounts::default());
        weeks.reverse();
        let total = weeks.iter().copied().fold(AdoptionCounts::default(), AdoptionCounts::sum);
        teams.push(TeamAdoption { group_id: group.0, name, total, weeks });
    }

    teams.sort_by_cached_key(|team| {
        let per_mille = team.total.replaceable_pulls.saturating_mul(1000) / team.recent().pulls.max(1);
        (Reverse((per_mille, team.total.pulls)), team.group_id, team.name.clone())
    });
    teams
}

fn images(
    replaceable: HashMap<(PulledImage, RegistryId, String), Counts>,
    lookups: &HashMap<PulledImage, Lookup>,
    team_names: &mut TeamCache<'_>,
) -> Vec<ReplaceableImage> {
    let mut by_image = BTreeMap::<(PulledImage, RegistryId), Vec<(String, Counts)>>::new();
    for ((image, registry, account), counts) in replaceable {
        by_image.entry((image, registry)).or_default().push((account, counts));
    }

    let mut images = Vec::new();
    for ((image, registry), mut accounts) in by_image {
        let Some(Lookup::Found(counterpart)) = lookups.get(&image) else { continue };
        accounts.sort_by(|(account_a, counts_a), (account_b, counts_b)| {
            requests(*counts_b).cmp(&requests(*counts_a)).then_with(|| account_a.cmp(account_b))
        });

        let mut total = Counts::default();
        for (_, counts) in &accounts {
            total.add(*counts);
        }

        // The pulls of weeks that have been rolled up have no account.
        let pullers: Vec<_> = accounts
            .iter()
            .filter(|(account, _)| !account.is_empty())
            .map(|(account, counts)| puller_counts(team_names.of(image.group, account), account, *counts))
            .collect();
        let teams: BTreeSet<_> = pullers.iter().map(|puller| puller.team.clone()).collect();
        images.push(ReplaceableImage {
            group_id: image.group.0,
            registry_id: registry.0,
            upstream_id: image.upstream.0,
            image: image.repository.to_string(),
            name: image.repository.to_string(),
            tag: image.tag.as_ref().map(ToString::to_string),
            counterpart: counterpart.clone(),
            replacement: None,
            pulls: total.pulls,
            refused: total.refused_pulls,
            last_pulled_at: total.last_pulled_at.unwrap_or_default().into(),
            teams: teams.into_iter().collect(),
            pullers,
        });
    }

    images.sort_by_key(|image| Reverse(image.pulls.saturating_add(image.refused)));
    images
}
