//! Decides which webhooks hear of an event, and writes their notices and messages.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use roadstead_proto::configuration::registry::Group;
use roadstead_proto::configuration::webhook::Webhook;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::records::notices::LINES_MAX;
use roadstead_proto::text::counted;
use serde_json::{Value, json};

use super::events::{Event, EventKind};

/// The most teams that the text of a notice names.
const TEAMS_MAX: usize = 10;
/// The most teams in the field `teams`.
const LISTED_TEAMS_MAX: usize = 100;

/// The webhooks of a group, and the accounts that each is responsible for. An account is matched against the patterns
/// of teams and webhooks only once.
pub(super) struct Recipients {
    group: Group,
    accounts: HashMap<String, Membership>,
}

/// The webhooks of an account, as positions in the group's list, each with the team by which it knows the account.
struct Membership(Vec<(usize, String)>);

/// A webhook that is to hear of an event, with those of its teams that use the image.
pub(super) struct Recipient {
    pub webhook: usize,
    pub teams: BTreeSet<String>,
}

pub(super) fn hash(text: &str) -> u64 {
    u64::from_be_bytes(*Digest::sha256(text.as_bytes()).hash().first_chunk().expect("a hash has 32 bytes"))
}

impl Membership {
    fn of(group: &Group, account: &str) -> Self {
        // The team under which reports count the account comes first.
        let teams = [vec![group.teams.of(account)], group.teams.all_of(account)].concat();

        let mut webhooks = Vec::new();
        for (position, webhook) in group.webhooks.iter().enumerate() {
            let is_selected = |team: &&str| {
                webhook.teams.is_empty() || webhook.teams.iter().any(|pattern| pattern.selects(account, &[team]))
            };
            webhooks.extend(teams.iter().copied().find(is_selected).map(|team| (position, team.to_owned())));
        }
        Self(webhooks)
    }
}

impl Recipients {
    pub(super) fn new(group: &Group) -> Self {
        Self { group: group.clone(), accounts: HashMap::new() }
    }

    pub(super) fn webhook(&self, recipient: &Recipient) -> &Webhook {
        &self.group.webhooks[recipient.webhook]
    }

    /// A webhook for all teams hears of an event even if the image's clients are unknown. If some may be unknown, every
    /// webhook hears of a recall.
    pub(super) fn of(&mut self, event: &Event) -> Vec<Recipient> {
        let mut teams_by_webhook = BTreeMap::<usize, BTreeSet<String>>::new();
        for (position, webhook) in self.group.webhooks.iter().enumerate() {
            if webhook.teams.is_empty() || (event.kind == EventKind::Recalled && event.may_have_unknown_clients) {
                teams_by_webhook.entry(position).or_default();
            }
        }

        for account in &event.accounts {
            let membership =
                self.accounts.entry(account.clone()).or_insert_with(|| Membership::of(&self.group, account));
            for (position, team) in &membership.0 {
                teams_by_webhook.entry(*position).or_default().insert(team.clone());
            }
        }

        teams_by_webhook.retain(|position, _| {
            let webhook = &self.group.webhooks[*position];
            event.at.is_none_or(|at| at >= webhook.created_at)
                && (event.kind != EventKind::Moved || webhook.reports_moves)
        });
        teams_by_webhook.into_iter().map(|(webhook, teams)| Recipient { webhook, teams }).collect()
    }

    /// The notice as JSON.
    pub(super) fn notice(&self, event: &Event, recipient: &Recipient) -> String {
        let Event { kind, name, tag, digest, new_digest, predicate, .. } = event;
        let image = match tag {
            Some(tag) => format!("{name}:{tag}"),
            None => name.to_string(),
        };

        let own_url = &self.webhook(recipient).own_url;
        let link = if tag.is_some() && !matches!(kind, EventKind::Recalled | EventKind::Finding) {
            format!("{own_url}/ui/images/{image}")
        } else {
            format!("{own_url}/ui/who?group={}&image={digest}", self.group.id)
        };

        // Slack and Mattermost read these three as markup, and `@` as a mention. Names of projects come from CI jobs.
        let text = format!("`{image}` {predicate}. {}", users(&recipient.teams, event.may_have_unknown_clients));
        let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('@', "@\u{200b}");

        let notice = json!({
            "kind": kind.name(),
            "image": name.as_str(),
            "tag": tag,
            "digest": digest.to_string(),
            "new_digest": new_digest.map(|digest| digest.to_string()),
            "teams": Vec::from_iter(recipient.teams.iter().take(LISTED_TEAMS_MAX)),
            "may_have_other_users": event.may_have_unknown_clients,
            "link": link,
            "text": format!("{text} {link}"),
        });
        notice.to_string()
    }
}

fn users(teams: &BTreeSet<String>, may_have_others: bool) -> String {
    if teams.is_empty() {
        return "It is in use, but the record of who pulled it is incomplete.".to_owned();
    }

    let mut named: Vec<_> = teams.iter().map(String::as_str).take(TEAMS_MAX).collect();
    if teams.len() > TEAMS_MAX {
        named.push("…");
    }
    let others =
        if may_have_others { ", and perhaps by others, because the record of who pulled has a gap" } else { "" };
    format!("Used by {}{others}.", named.join(", "))
}

/// The body of a request. It has no field `type`, because Mattermost refuses types that it does not know.
pub(super) fn message(notices: &[String]) -> Value {
    let notices: Vec<Value> = notices.iter().filter_map(|notice| serde_json::from_str(notice).ok()).collect();
    let texts = notices.iter().take(LINES_MAX).filter_map(|notice| notice["text"].as_str());
    let mut lines: Vec<String> = texts.map(str::to_owned).collect();
    if notices.len() > LINES_MAX {
        let more = notices.len() - LINES_MAX;
        lines.push(format!("And {}.", counted(more as u64, "further notice")));
    }

    json!({ "text": lines.join("\n"), "notices": notices })
}
