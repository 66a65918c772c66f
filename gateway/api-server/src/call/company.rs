//! Decides which changes need an admin, because they would change or evade what the company has laid down for the other
//! groups. Every interface ends in a command, so the commands are judged here. Does no I/O.

use std::collections::{BTreeSet, HashMap, HashSet};

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Group, GroupId, Link, UpstreamId};
use roadstead_proto::configuration::rule::{Effect, GroupRule, GroupRules, Rule};
use roadstead_proto::configuration::team::{Team, TeamPattern};
use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings};
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::time::Timestamp;

use crate::error::ApiError;

/// Whether [`check`] has to see a command.
pub(super) fn may_need_admin(command: &Command) -> bool {
    match command {
        Command::ChangeRules { group, .. } | Command::ChangeTeams { group, .. } => *group == GroupId::COMPANY,
        Command::PurgeEntry(entry) => entry.reference.tag().is_some(),
        Command::CreateUpstream { .. }
        | Command::CreateUnlinkedUpstream { .. }
        | Command::UpdateUpstream { .. }
        | Command::DeleteUpstream(_)
        | Command::DeleteRegistry(_)
        | Command::Link { .. }
        | Command::ReplaceLinks { .. }
        | Command::Unlink(_) => true,
        _ => false,
    }
}

/// Refuses a command that a maintainer of the group `by` may not give.
pub(super) fn check(all: &Configuration, command: &Command, by: GroupId, now: Timestamp) -> Result<(), ApiError> {
    let Some(company) = all.group(GroupId::COMPANY).filter(|_| all.groups.len() > 1) else { return Ok(()) };

    match command {
        Command::ChangeRules { group: GroupId::COMPANY, rules, unpinned, if_rules } => {
            check_rules(all, [if_rules, rules], unpinned, now)?;
        }
        Command::ChangeTeams { group: GroupId::COMPANY, teams } => check_teams(company, teams)?,
        _ if by == GroupId::COMPANY => {}
        Command::CreateUpstream { settings, .. } | Command::CreateUnlinkedUpstream { settings, .. } => {
            check_claims(None, settings)?;
        }
        Command::UpdateUpstream { id, settings, .. } => {
            check_claims(all.upstream(*id).map(|upstream| &upstream.settings), settings)?;
        }
        Command::PurgeEntry(entry) => check_history(all, entry, now)?,
        _ => {}
    }
    check_mirrors(all, company, command, by)
}

/// The rules of the company that bind the other groups, without its pins.
fn inherited(rules: &GroupRules) -> impl Iterator<Item = &Rule> {
    rules.by_precedence().iter().map(|entry| &entry.rule).filter(|rule| rule.is_inheritable())
}

/// `before` has no pins, and `after` only the new ones. Anyone may clear away what has ended.
fn check_rules(
    all: &Configuration,
    [before, after]: [&GroupRules; 2],
    unpinned: &GroupRules,
    now: Timestamp,
) -> Result<(), ApiError> {
    let refuse = |action: &str, rule: &Rule, remedy: &str| {
        let reason =
            format!("only an admin can {action} the rule `{rule}`, because it binds the other groups; {remedy}");
        Err(ApiError::field("base", reason))
    };
    let binding = |rules: &GroupRules| rules.to_vec().into_iter().filter(Rule::is_inheritable);
    let old: Vec<_> = binding(before).chain(binding(unpinned)).collect();
    let new: Vec<_> = binding(after).collect();
    let places: HashMap<_, _> = old.iter().zip(0_usize..).collect();

    if let Some(added) = new.iter().find(|rule| !places.contains_key(rule)) {
        let registry = all.registries.iter().find(|registry| registry.group == GroupId::COMPANY);
        let remedy = match registry {
            Some(registry) if added.effect != Effect::Pin => {
                format!("add \"in {}\" to keep the rule local, or ask an admin", registry.name)
            }
            _ => "ask an admin".to_owned(),
        };
        return refuse("add or change", added, &remedy);
    }

    let kept: HashSet<_> = new.iter().collect();
    if let Some(removed) = old.iter().find(|rule| !kept.contains(rule) && !rule.has_ended(now)) {
        return refuse("remove", removed, "ask an admin");
    }

    let placed: Vec<_> = new.iter().map(|rule| (rule, places[rule])).collect();
    if placed.is_sorted_by_key(|(_, place)| *place) {
        return Ok(());
    }
    for (at, (rule, place)) in placed.iter().enumerate() {
        let mut overtaken = placed[at..].iter().filter(|(_, other_place)| other_place < place);
        if let Some((other, _)) = overtaken.find(|(other, _)| rule.ties_with(other)) {
            return refuse("move", rule, &format!("keep it after the equally specific `{other}`, or ask an admin"));
        }
    }
    Ok(())
}

/// Refuses to change which clients are in a team that an inherited rule names.
fn check_teams(company: &Group, changed: &[Team]) -> Result<(), ApiError> {
    let rule_for = |team: &Team| {
        inherited(&company.rules).find(|rule| rule.teams.iter().any(|pattern| pattern.selects("", &[&team.name])))
    };
    let refuse = |what: String, rule: &Rule| {
        let reason = format!("{what}, and the rule `{rule}` for that team binds the other groups; ask an admin");
        Err(ApiError::field("base", reason))
    };
    let stored = company.teams.as_slice();
    let named: Vec<_> = stored.iter().filter_map(|team| Some((team, rule_for(team)?))).collect();

    for team in changed {
        let old = stored.iter().filter(|old| old.name == team.name).flat_map(|old| &old.members);
        let (old, new): (HashSet<_>, HashSet<_>) = (old.collect(), team.members.iter().collect());
        if old != new
            && let Some(rule) = rule_for(team)
        {
            return refuse(format!("this changes the members of the team `{}`", team.name), rule);
        }

        for member in old.symmetric_difference(&new) {
            let competes = |other: &TeamPattern| member.may_take_client_from(other);
            if let Some((other, rule)) = named.iter().find(|(other, _)| other.members.iter().any(competes)) {
                let (member, other) = (member.as_str(), &other.name);
                return refuse(format!("the member `{member}` decides which clients the team `{other}` has"), rule);
            }
        }
    }
    Ok(())
}

/// Refuses to give an upstream a host that its URL does not have. A stored claim may stay as it is.
fn check_claims(old: Option<&UpstreamSettings>, new: &UpstreamSettings) -> Result<(), ApiError> {
    let unchanged = old.filter(|old| old.url.is_same_address(&new.url) && old.host() == new.host());
    let stored = unchanged.map(UpstreamSettings::unapproved_hosts).unwrap_or_default();
    let mut claims = new.unapproved_hosts().into_iter();
    let Some(host) = claims.find(|host| !stored.iter().any(|stored| stored.is_same_registry(host))) else {
        return Ok(());
    };

    let (field, remedy) = if new.stands_for.as_ref() == Some(&host) {
        ("stands_for", "leave it empty")
    } else {
        ("name", "choose a name without `.` and `:`")
    };
    let address = new.url.normalised_host();
    Err(ApiError::field(
        field,
        format_args!("would pass {address} off as {host}, which only an admin can do; {remedy}, or ask an admin"),
    ))
}

/// Refuses to delete a tag under an inherited cooldown. Without its history, the newest image would be the tag's first,
/// which only a strict cooldown holds back.
fn check_history(all: &Configuration, entry: &EntryRef, now: Timestamp) -> Result<(), ApiError> {
    let tag = entry.reference.tag().filter(|tag| tag.subject().is_none());
    let (Some(upstream), Some(tag)) = (all.upstream(entry.upstream), tag) else { return Ok(()) };
    let needs_history =
        |GroupRule { rule, .. }: &GroupRule| !rule.strict && rule.delay.is_some_and(|delay| !delay.is_zero());
    if !all.group(GroupId::COMPANY).is_some_and(|company| company.rules.by_precedence().iter().any(needs_history)) {
        return Ok(());
    }

    let rules = all.policies().of(upstream.group).for_all_clients(now);
    for host in upstream.hosts_for_company(upstream.group) {
        let of_image = rules.of_image(&FullName::new(&host, &entry.repository));
        let mut cooldowns = of_image.deciding(Effect::Cooldown, Some(tag), now);
        if let Some(rule) = cooldowns.find(|rule| rule.is_inherited && needs_history(rule)) {
            return Err(ApiError::field(
                "base",
                format_args!(
                    "only an admin can delete this tag, because the {rule} relies on its history; purge the upstream, \
                     which keeps the history, or ask an admin"
                ),
            ));
        }
    }
    Ok(())
}

/// Refuses to change which addresses are [known mirrors](Upstream::known_mirror), as far as the company's rules or
/// another group depend on that.
fn check_mirrors(all: &Configuration, company: &Group, command: &Command, by: GroupId) -> Result<(), ApiError> {
    let UseChange { ended, begun } = UseChange::of(all, command, by);
    let mirror_of = |id: &UpstreamId| all.upstream(*id)?.known_mirror();
    let old: BTreeSet<_> = ended.iter().filter_map(|link| mirror_of(&link.upstream)).collect();
    let new: BTreeSet<_> = begun.iter().filter_map(Upstream::known_mirror).collect();

    for mirror @ (address, host) in old.symmetric_difference(&new) {
        let is_ruled = || {
            let names_host = |rule: &Rule| rule.image.literal_start().starts_with(&format!("{host}/"));
            company.rules.to_vec().iter().any(|rule| rule.is_inheritable() && names_host(rule))
        };
        let is_used = || is_used_elsewhere(all, address, by);
        let matters = if old.contains(mirror) { is_ruled() || is_used() } else { is_ruled() && is_used() };

        let mut remaining = all.links.iter().filter(|link| !ended.contains(link));
        if matters && !remaining.any(|link| mirror_of(&link.upstream).as_ref() == Some(mirror)) {
            return Err(ApiError::field(
                "base",
                format_args!(
                    "this changes whether {address} counts as a mirror of {host}, and so which rules of the group `{}` \
                     apply to its images in other groups; ask an admin",
                    company.path
                ),
            ));
        }
    }
    Ok(())
}

/// Whether a group other than the company and `by` pulls from an address, or from a path above or below it.
fn is_used_elsewhere(all: &Configuration, address: &str, by: GroupId) -> bool {
    let address = format!("{address}/");
    let others = all.registries.iter().filter(|registry| ![GroupId::COMPANY, by].contains(&registry.group));
    let mut used = others.flat_map(|registry| all.links_of(registry.id)).filter_map(|link| all.upstream(link.upstream));
    used.any(|upstream| {
        let other = format!("{}/", upstream.settings.url.normalised_host());
        other.starts_with(&address) || address.starts_with(&other)
    })
}

/// How a command changes the upstreams that registries use. An upstream that it keeps or updates is in both lists.
#[derive(Default)]
struct UseChange<'a> {
    ended: Vec<&'a Link>,
    begun: Vec<Upstream>,
}

impl<'a> UseChange<'a> {
    fn of(all: &'a Configuration, command: &Command, by: GroupId) -> Self {
        let links = |is_ended: &dyn Fn(&Link) -> bool| all.links.iter().filter(|link| is_ended(link)).collect();
        let stored = |ids: &[UpstreamId]| ids.iter().filter_map(|id| all.upstream(*id)).cloned().collect();

        match command {
            Command::CreateUpstream { settings, .. } => {
                Self { ended: Vec::new(), begun: vec![Upstream::unsaved(by, settings.clone())] }
            }
            Command::UpdateUpstream { id, settings, .. } if all.registries_using(*id).next().is_some() => Self {
                ended: links(&|link| link.upstream == *id),
                begun: vec![Upstream::unsaved(by, settings.clone())],
            },
            Command::Link { upstream, .. } => Self { ended: Vec::new(), begun: stored(&[*upstream]) },
            Command::ReplaceLinks { registry, upstreams, .. } => {
                Self { ended: links(&|link| link.registry == *registry), begun: stored(upstreams) }
            }
            Command::DeleteUpstream(id) => Self { ended: links(&|link| link.upstream == *id), begun: Vec::new() },
            Command::DeleteRegistry(id) => Self { ended: links(&|link| link.registry == *id), begun: Vec::new() },
            Command::Unlink(id) => Self { ended: links(&|link| link.id == *id), begun: Vec::new() },
            _ => Self::default(),
        }
    }
}
