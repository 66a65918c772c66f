//! Renders the items that need attention. The server decides what they are; this module only adds a link to each.

use askama::Template;
use roadstead_api::{AttentionItem, AttentionKind, AttentionSeverity};

use crate::components::{Badge, Prose, Sign};
use crate::pages::holds::accept_address;
use crate::visit::Visit;

#[derive(Template)]
#[template(path = "attention.html")]
pub struct AttentionList {
    rows: Vec<Row>,
}

html_safe!(AttentionList);

struct Row {
    sign: Sign,
    /// The severity in words, for screen readers.
    severity: &'static str,
    summary: Prose,
    advice: Prose,
    action: Option<Action>,
}

/// A link to the page where an item is dealt with.
struct Action {
    label: &'static str,
    address: String,
}

impl AttentionList {
    pub fn new(visit: &Visit, items: &[AttentionItem]) -> Self {
        let row = |item: &AttentionItem| {
            let (sign, severity) = match item.severity {
                AttentionSeverity::Error => (Sign::Bad, "Error"),
                AttentionSeverity::Warning => (Sign::Warn, "Warning"),
                AttentionSeverity::Info => (Sign::Dot, "Information"),
            };
            let (summary, advice) = (Prose::verbatim(&item.summary), Prose::verbatim(&item.advice));
            Row { sign, severity, summary, advice, action: action(visit, item) }
        };
        Self { rows: items.iter().map(row).collect() }
    }

    /// Removes the links, for the page that they would lead to.
    #[must_use]
    pub fn without_actions(mut self) -> Self {
        for row in &mut self.rows {
            row.action = None;
        }
        self
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// A badge in the colour of the most severe item. `None` if the list has no errors and no warnings.
    pub fn badge(&self) -> Option<Badge> {
        let worst = self.rows.iter().map(|row| row.sign).filter(|sign| *sign != Sign::Dot).min()?;
        Some(Badge::new(worst, "Needs attention"))
    }
}

/// `None` if the visitor has no page on which to deal with the item.
fn action(visit: &Visit, item: &AttentionItem) -> Option<Action> {
    let subject = &item.subject;
    let group = subject.group_id.unwrap_or(visit.caller.group_id);
    let may_change = visit.may_change(group);
    let upstream = subject.id.map_or_else(|| "/ui/upstreams".to_owned(), |id| format!("/ui/upstreams/{id}"));

    let (label, address) = match item.kind {
        AttentionKind::PullsFailing => ("View failed pulls", format!("/ui/why?cause={}", subject.name.as_ref()?)),
        AttentionKind::MetadataUnavailable if !visit.is_admin() => return None,
        AttentionKind::MetadataUnavailable
        | AttentionKind::GatewayCutOff
        | AttentionKind::GatewayLost
        | AttentionKind::NodeUnhealthy
        | AttentionKind::NodeOutdated
        | AttentionKind::VoterNotConfigured
        | AttentionKind::ClockSkew
        | AttentionKind::StorageUnavailable
        | AttentionKind::StoreOfOtherCluster
        | AttentionKind::MixedVersions => ("View cluster", "/ui/cluster".to_owned()),
        AttentionKind::BackupOverdue => ("View backups", "/ui/settings/maintenance".to_owned()),
        AttentionKind::CredentialsRefused
        | AttentionKind::UpstreamFailing
        | AttentionKind::TagsUnconfirmed
        | AttentionKind::PullLimitLow
        | AttentionKind::HostUnapproved
            if subject.id.is_none() =>
        {
            ("View upstreams", upstream)
        }
        AttentionKind::CredentialsRefused if may_change => ("Replace the password", upstream),
        AttentionKind::UpstreamFailing if may_change => ("Test the connection", upstream),
        AttentionKind::CredentialsRefused | AttentionKind::UpstreamFailing | AttentionKind::TagsUnconfirmed => {
            ("View upstream", upstream)
        }
        AttentionKind::HostUnapproved | AttentionKind::OldDefaults => ("View upstream", upstream),
        AttentionKind::PullLimitLow => ("View usage", format!("{upstream}#limit")),
        AttentionKind::WarmUpFailed => ("View failures", format!("/ui/registries/{}#warm", subject.id?)),
        // The item has a command only if the visitor may end the hold.
        AttentionKind::RepositoryHeld if item.command.is_some() => {
            ("Review and accept", accept_address(group, subject.name.as_ref()?))
        }
        AttentionKind::RecentRecall | AttentionKind::RepositoryHeld => {
            ("View recalls", format!("/ui/policy/recalls?group={group}"))
        }
        AttentionKind::WorkerSilent | AttentionKind::ChecksDelayed => {
            ("View checks", format!("/ui/policy/checks?group={group}"))
        }
        AttentionKind::TagsStuck => ("View withheld images", format!("/ui/policy/withheld?group={group}")),
        AttentionKind::WebhookFailing => ("View webhooks", format!("/ui/settings/webhooks?group={group}")),
        AttentionKind::CertificateExpiring if subject.id.is_some() => ("View upstream", upstream),
        AttentionKind::CertificateExpiring => ("View certificates", "/ui/cluster#certificates".to_owned()),
        AttentionKind::TokenExpiring if !visit.is_admin() => return None,
        AttentionKind::TokenExpiring | AttentionKind::TokenRefused | AttentionKind::PreviousSecretInUse => {
            ("View tokens", "/ui/settings/tokens".to_owned())
        }
        AttentionKind::QuestionableSetting => match (subject.id, subject.group_id) {
            (Some(registry), _) => ("View registry", format!("/ui/registries/{registry}")),
            (None, Some(group)) => ("View rules", format!("/ui/policy?group={group}")),
            (None, None) => return None,
        },
        AttentionKind::LimitNear => {
            ("Read about limits", "/ui/docs/reference/limits.md#limits-that-growth-can-reach".to_owned())
        }
        AttentionKind::Other => return None,
    };
    Some(Action { label, address })
}
