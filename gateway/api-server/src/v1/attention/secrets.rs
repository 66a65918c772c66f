//! Items about clients that present an outdated secret of a token.

use std::collections::HashSet;

use roadstead_api::AttentionItem;
use roadstead_api::AttentionKind::{PreviousSecretInUse, TokenRefused};
use roadstead_api::AttentionSeverity::Error;
use roadstead_proto::configuration::registry::TokenId;
use roadstead_proto::configuration::token::Token;
use roadstead_proto::metadata::fleet::OutdatedSecretUse;

use super::item::{Scope, ago, item, roughly, subject};

const REFUSED: &str = "Their pulls fail, unless the registry allows anonymous pulls.";

/// One item for each token and kind. `uses` has the latest use first.
pub(super) fn items(scope: &Scope<'_>, uses: &[OutdatedSecretUse]) -> Vec<AttentionItem> {
    let mut listed = HashSet::new();
    let mut items = Vec::new();
    for used in uses {
        let found = if used.was_refused { Some(refused(scope, used)) } else { still_in_use(scope, used) };
        if let Some(found) = found
            && listed.insert((used.token, used.was_refused))
        {
            items.push(found);
        }
    }
    items
}

fn refused(scope: &Scope<'_>, used: &OutdatedSecretUse) -> AttentionItem {
    let title = title(scope, used);
    let current = current_token(scope, used);
    let mut command = None;

    let (summary, remedy) = match current {
        Some(token) if token.id == used.token && token.generation() == used.generation => {
            command = Some(format!("roadstead token rotate {}", scope.snapshot.token_argument(token.id)));
            (format!("Clients are being refused because {title} has expired."), "Give them a new secret.")
        }
        Some(token) => {
            command = Some(list_machines(scope, token.id));
            (
                format!("Clients are being refused because they present a previous secret of {title}."),
                "Give them the current secret.",
            )
        }
        None => (
            format!("Clients are being refused because {title} was revoked."),
            "Unless they are meant to be locked out, run `roadstead token create` and give them the new secret.",
        ),
    };

    let advice = format!("{REFUSED} The last attempt was {}. {remedy}", ago(used.age));
    let subject = subject(Some(used.group), current.map(|token| token.id.0), &used.name);
    AttentionItem { subject, command, ..item(TokenRefused, Error, summary, advice) }
}

/// `None` if the secret has stopped working since. Its clients are reported again when they are refused.
fn still_in_use(scope: &Scope<'_>, used: &OutdatedSecretUse) -> Option<AttentionItem> {
    let expires_at = scope.snapshot.tokens.of_generation(used.token, used.generation)?.expires_at?;
    if expires_at <= scope.now {
        return None;
    }

    let summary = format!("Clients still use a previous secret of {}, which expires within a day.", title(scope, used));
    let advice = format!(
        "They will be refused in {}. The last use was {}. Give them the current secret.",
        roughly(expires_at.since(scope.now)),
        ago(used.age)
    );
    let subject = subject(Some(used.group), Some(used.token.0), &used.name);
    let command = Some(list_machines(scope, used.token));
    Some(AttentionItem { subject, command, ..item(PreviousSecretInUse, Error, summary, advice) })
}

/// The command that lists the machines that still use a previous secret.
fn list_machines(scope: &Scope<'_>, token: TokenId) -> String {
    format!("roadstead token show {}", scope.snapshot.token_argument(token))
}

/// The token that now has this name. It is not found by ID, because the admin token gets a new ID with each secret.
fn current_token<'a>(scope: &Scope<'a>, used: &OutdatedSecretUse) -> Option<&'a Token> {
    let mut tokens = scope.snapshot.tokens.all();
    tokens.find(|token| token.group == used.group && token.name == used.name).map(|token| &**token)
}

fn title(scope: &Scope<'_>, used: &OutdatedSecretUse) -> String {
    format!("token `{}`{}", used.name, scope.in_group(used.group))
}
