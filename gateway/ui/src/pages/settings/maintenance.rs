//! The maintenance page. It shows the last backup, the signing keys and the secret keys, and has buttons that back up
//! the metadata, verify the object store, or collect its garbage.

use askama::Template;
use axum::extract::Path;
use roadstead_api::{Backups, Resealed, Secrets, SigningKey, v1};

use super::frame::{Headline, MAINTENANCE};
use crate::components::{Pager, Question, Sign, State, Unavailable};
use crate::error::Result;
use crate::format::{self, counted};
use crate::visit::Visit;

#[derive(Template)]
#[template(path = "settings/maintenance.html")]
struct MaintenancePage<'a> {
    visit: &'a Visit,
    headline: Headline,
    /// `None` if they are turned off.
    backups: Result<Option<Backups>>,
    secrets: Secrets,
    keys: Result<Vec<SigningKey>>,
    rows: Pager,
}

pub async fn show(visit: Visit) -> Result {
    let secrets = visit.api.call(v1::SHOW_SECRETS).await?;
    let keys = visit.api.call(v1::LIST_SIGNING_KEYS).await;
    let keys = keys.map(|keys| keys.into_iter().rev().collect::<Vec<_>>());
    let rows = Pager::page(MAINTENANCE.path, &visit.query, "keys", keys.as_ref().map_or(0, Vec::len));
    let backups = visit.api.call(v1::SHOW_CLUSTER).await.map(|cluster| cluster.regions.into_iter().next()?.backups);

    MAINTENANCE
        .page(&visit, &MaintenancePage { visit: &visit, headline: headline(&secrets), backups, secrets, keys, rows })
}

fn under_other_keys(secrets: &Secrets) -> u64 {
    secrets.sealed_under.iter().filter(|sealed| sealed.key != secrets.current_key).map(|sealed| sealed.count).sum()
}

fn headline(secrets: &Secrets) -> Headline {
    let advice = "Encrypt them again before you remove that key from the key files.";
    match under_other_keys(secrets) {
        0 => Headline::new(
            "Nothing is due: all secrets are encrypted with the current key.",
            "The work on this page is for after an incident, or for replacing a key.",
        ),
        1 => Headline::new("1 secret is still encrypted with another key.", advice.replace("them", "it")),
        count => Headline::new(format!("{} are still encrypted with another key.", counted(count, "secret")), advice),
    }
}

pub async fn back_up(visit: Visit) -> Result {
    let backup = visit.api.call(v1::CREATE_BACKUP).await?;
    visit.done(MAINTENANCE.path, format!("The backup {} is written, {}.", backup.name, format::bytes(backup.bytes)))
}

pub async fn add_key(visit: Visit) -> Result {
    let key = visit.api.call(v1::CREATE_SIGNING_KEY).await?;
    visit.done(MAINTENANCE.path, format!("Signing key {} is added, and signs from now on.", key.id))
}

pub async fn retire_key(visit: Visit, Path(id): Path<u64>) -> Result {
    let question = Question::new(
        format!("Retire signing key {id}?"),
        "The tokens that it signed remain valid for up to five minutes. Clients then sign in again. \
                      If it is the last active key, a new one replaces it.",
        MAINTENANCE.path,
    );
    let notice = format!("Signing key {id} is retired.");
    visit.ask_and_call(question, v1::RETIRE_SIGNING_KEY.id(id), MAINTENANCE.path, &notice).await
}

pub async fn reseal(visit: Visit) -> Result {
    let Resealed { resealed, left } = visit.api.call(v1::RESEAL_SECRETS).await?;

    let next = match left {
        0 => "Once every gateway has the new key first in its key file, the old key can be removed.".to_owned(),
        _ => format!(
            "{} could not be encrypted: the key is not in this gateway’s key file, or there was a change at the same time. \
             Add the key, or try again.",
            counted(left, "secret"),
        ),
    };
    let done = if resealed > 0 { format!("Encrypted {} again. ", counted(resealed, "secret")) } else { String::new() };
    visit.done(MAINTENANCE.path, done + &next)
}

#[cfg(test)]
mod tests {
    use roadstead_api::SealedUnder;

    use super::*;

    #[test]
    fn the_headline_counts_the_secrets_under_other_keys() {
        for (sealed, expected) in [
            (&[("new", 3)][..], "Nothing is due: all secrets are encrypted with the current key."),
            (&[("new", 3), ("old", 1)], "1 secret is still encrypted with another key."),
            (&[("old", 3), ("older", 1)], "4 secrets are still encrypted with another key."),
        ] {
            let sealed_under = sealed.iter().map(|&(key, count)| SealedUnder { key: key.to_owned(), count }).collect();
            assert_eq!(headline(&Secrets { current_key: "new".to_owned(), sealed_under }).text, expected);
        }
    }
}
