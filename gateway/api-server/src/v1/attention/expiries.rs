//! Items about certificates and tokens that expire soon.

use std::collections::HashMap;

use roadstead_api::{AttentionItem, AttentionKind, AttentionSeverity};
use roadstead_base::telemetry::expiry_warnings::Expiring;
use roadstead_proto::configuration::registry::{GroupId, TokenId};
use roadstead_proto::limits::{EXPIRY_ERROR_DAYS, EXPIRY_WARNING_DAYS};
use roadstead_proto::text::counted;
use roadstead_proto::time::Timestamp;

use super::item::{Scope, item, subject};

/// The ID of each token, by its group and name.
type TokenIds<'a> = HashMap<(GroupId, &'a str), TokenId>;

pub(super) fn items(scope: &Scope<'_>, expiries: Vec<(Expiring, Timestamp)>) -> Vec<AttentionItem> {
    let ids = scope.snapshot.tokens.all().map(|token| ((token.group, token.name.as_str()), token.id)).collect();
    let mut items = Vec::new();
    for (expiring, at) in expiries {
        let days_left = scope.now.days_until(at);
        if days_left < EXPIRY_WARNING_DAYS {
            items.push(describe(scope, &ids, &expiring, days_left));
        }
    }
    items
}

/// The words that follow the name of a certificate or token.
pub(super) fn expires(days_left: i64) -> String {
    match u64::try_from(days_left) {
        Ok(0) => "expires within a day".to_owned(),
        Ok(days) => format!("expires in {}", counted(days, "day")),
        Err(_) => "has expired".to_owned(),
    }
}

pub(super) fn severity(days_left: i64) -> AttentionSeverity {
    if days_left < EXPIRY_ERROR_DAYS { AttentionSeverity::Error } else { AttentionSeverity::Warning }
}

fn describe(scope: &Scope<'_>, ids: &TokenIds<'_>, expiring: &Expiring, days_left: i64) -> AttentionItem {
    let severity = severity(days_left);
    let name = expiring.name();
    let when = expires(days_left);
    let certificate = |advice: &str| {
        item(AttentionKind::CertificateExpiring, severity, format!("Certificate `{name}` {when}."), advice)
    };

    match expiring {
        Expiring::File(_) => AttentionItem {
            subject: subject(None, None, &name),
            ..certificate("Connections fail with an expired certificate. Replace its files; no restart is needed.")
        },
        Expiring::UpstreamCa { id, group, .. } => AttentionItem {
            subject: subject(Some(*group), Some(id.0), &name),
            command: scope.is_maintainer.then(|| {
                format!("roadstead upstream update {} --upstream-ca FILE", scope.snapshot.upstream_argument(*id))
            }),
            ..certificate("Requests to the upstream fail with an expired CA. A maintainer can store a new one.")
        },
        Expiring::Token { group, .. } => {
            let id = ids.get(&(*group, name.as_str()));
            let rotate = id.map(|id| format!("roadstead token rotate {}", scope.snapshot.token_argument(*id)));
            let summary = format!("Token `{name}`{} {when}.", scope.in_group(*group));
            let advice = if scope.is_admin {
                "Rotate it and give its clients the new secret, or revoke it if it is no longer needed."
            } else {
                "Ask an admin to rotate it, and give its clients the new secret."
            };
            AttentionItem {
                subject: subject(Some(*group), id.map(|id| id.0), &name),
                command: if scope.is_admin { rotate } else { None },
                ..item(AttentionKind::TokenExpiring, severity, summary, advice)
            }
        }
    }
}
