//! The maintenance page. It shows the backups, the signing keys and the secret keys, and has buttons that back up
//! the metadata, verify the object store, or collect its garbage.

use askama::Template;
use axum::extract::Path;
use roadstead_api::{Backups, Resealed, Secrets, SigningKey, StoredBackup, v1};

use super::frame::{Headline, MAINTENANCE};
use crate::components::{Pager, Question, Sign, State, Unavailable};
use crate::error::Result;
use crate::format::{self, counted};
use crate::visit::Visit;

/// The number of backups that are shown at first.
const BACKUPS_SHOWN: usize = 5;

#[derive(Template)]
#[template(path = "settings/maintenance.html")]
struct MaintenancePage<'a> {
    visit: &'a Visit,
    headline: Headline,
    /// `None` if scheduled backups are turned off.
    schedule: Option<Backups>,
    /// The newest first.
    backups: Result<Vec<StoredBackup>>,
    backup_rows: Pager,
    secrets: Secrets,
    keys: Result<Vec<SigningKey>>,
    rows: Pager,
}

pub async fn show(visit: Visit) -> Result {
    let secrets = visit.api.call(v1::SHOW_SECRETS).await?;
    let keys = visit.api.call(v1::LIST_SIGNING_KEYS).await;
    let keys = keys.map(|keys| keys.into_iter().rev().collect::<Vec<_>>());
    let rows = Pager::page(MAINTENANCE.path, &visit.query, "keys", keys.as_ref().map_or(0, Vec::len));
    let schedule = visit.api.call(v1::SHOW_CLUSTER).await?.regions.into_iter().next().and_then(|own| own.backups);
    let backups = visit.api.call(v1::LIST_BACKUPS).await;
    let count = backups.as_ref().map_or(0, Vec::len);
    let backup_rows = Pager::first(BACKUPS_SHOWN, MAINTENANCE.path, &visit.query, "backups", count);

    let page = MaintenancePage {
        visit: &visit,
        headline: headline(&secrets),
        schedule,
        backups,
        backup_rows,
        secrets,
        keys,
        rows,
    };
    MAINTENANCE.frame(&visit).await.page(&page)
}

fn under_other_keys(secrets: &Secrets) -> u64 {
    secrets.sealed_under.iter().filter(|sealed| sealed.key != secrets.current_key).map(|sealed| sealed.count).sum()
}

fn headline(secrets: &Secrets) -> Headline {
    let headline = Headline::new("Maintenance", "Back up the metadata, check the storage and rotate keys.");
    match under_other_keys(secrets) {
        0 => headline,
        count => headline.with_badge(Sign::Warn, format!("{} to re-encrypt", counted(count, "secret"))),
    }
}

pub async fn back_up(visit: Visit) -> Result {
    let backup = visit.api.call(v1::CREATE_BACKUP).await?;
    visit.done(MAINTENANCE.path, format!("Created backup {} ({}).", backup.name, format::bytes(backup.bytes)))
}

pub async fn add_key(visit: Visit) -> Result {
    let key = visit.api.call(v1::CREATE_SIGNING_KEY).await?;
    visit.done(MAINTENANCE.path, format!("Added signing key {}. It now signs all new tokens.", key.id))
}

pub async fn retire_key(visit: Visit, Path(id): Path<u64>) -> Result {
    let question = Question::new(
        format!("Retire signing key {id}?"),
        "Tokens that this key has signed stay valid for up to five minutes, and then clients log in again. If this is \
         the last active key, a new one is created.",
        MAINTENANCE.path,
    );
    let notice = format!("Retired signing key {id}.");
    visit.ask_and_call(question, v1::RETIRE_SIGNING_KEY.id(id), MAINTENANCE.path, &notice).await
}

pub async fn reseal(visit: Visit) -> Result {
    let Resealed { resealed, left } = visit.api.call(v1::RESEAL_SECRETS).await?;

    let next = match left {
        0 => "You can remove the old key once the new key is first in every gateway’s key file.".to_owned(),
        _ => format!(
            "{} could not be re-encrypted, because this gateway lacks the old key or another change was in progress. \
             Add the key to its key file, or try again.",
            counted(left, "secret"),
        ),
    };
    let done = if resealed > 0 { format!("Re-encrypted {}. ", counted(resealed, "secret")) } else { String::new() };
    visit.done(MAINTENANCE.path, done + &next)
}

#[cfg(test)]
mod tests {
    use roadstead_api::SealedUnder;

    use super::*;

    #[test]
    fn the_headline_counts_the_secrets_under_other_keys() {
        for (sealed, expected) in [
            (&[("new", 3)][..], None),
            (&[("new", 3), ("old", 1)], Some("1 secret to re-encrypt")),
            (&[("old", 3), ("older", 1)], Some("4 secrets to re-encrypt")),
        ] {
            let sealed_under = sealed.iter().map(|&(key, count)| SealedUnder { key: key.to_owned(), count }).collect();
            assert_eq!(headline(&Secrets { current_key: "new".to_owned(), sealed_under }).status(), expected);
        }
    }
}
