//! The handlers for an admin's maintenance of the object store: garbage collection, a scrub (verification of all
//! objects), a backup, and taking over another cluster's store.

use std::sync::Arc;
use std::time::Duration;

use roadstead_api::endpoints::Lines;
use roadstead_api::{Backup, DamagedObject, Garbage, GarbageFields, Scrub, StoredBackup, v1};
use roadstead_proto::metadata::MetaError;
use roadstead_upkeep::backups::{BackupError, BackupKind};
use roadstead_upkeep::store_space::{ListedObjects, OwnerError, ScrubError};

use crate::audited_changes::{backed_up, taken_over};
use crate::call::MaintenanceCall;
use crate::error::ApiError;
use crate::reply::Reply;
use crate::reply::progress::{self, Progress};
use crate::router::Route;

/// When an admin requests a garbage collection, unreferenced objects are deleted if they are at least this old. The
/// periodic garbage collection has its own minimum age, which is normally higher.
const REQUESTED_AGE: Duration = Duration::from_hours(1);
/// The read rate of a scrub (the verification of all stored objects), in bytes per second.
const SCRUB_RATE: u64 = 200_000_000;
/// How long a garbage collection waits for clients to finish reading the objects that it wants to delete.
const DELETION_WAIT: Duration = Duration::from_secs(10);

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::COLLECT_GARBAGE, collect_garbage),
        Route::new(v1::SCRUB, scrub),
        Route::new(v1::TAKE_OVER_STORAGE, take_over),
        Route::new(v1::LIST_BACKUPS, list_backups),
        Route::new(v1::CREATE_BACKUP, back_up),
    ]
}

async fn list_backups(call: MaintenanceCall) -> Result<Vec<StoredBackup>, ApiError> {
    let names = call.services.backups.list().await.map_err(|error| {
        tracing::warn!(error = &error as &dyn std::error::Error, "cannot list the backups");
        ApiError::Unavailable("the object store could not be read; see the gateway's log for the cause")
    })?;

    let backups: Vec<_> =
        names.into_iter().map(|name| StoredBackup { name: name.to_string(), created_at: name.time().into() }).collect();
    Ok(backups)
}

async fn back_up(call: MaintenanceCall) -> Result<Backup, ApiError> {
    let backups = Arc::clone(&call.services.backups);
    // The backup is finished even if the caller stops waiting.
    let task = tokio::spawn(async move { backups.create(BackupKind::Manual).await });
    let (name, bytes) = match task.await.map_err(ApiError::internal)? {
        Ok(written) => written,
        Err(BackupError::Metadata(error) | BackupError::Owner(OwnerError::Metadata(error))) => return Err(error.into()),
        Err(BackupError::Owner(OwnerError::Other { .. })) => {
            return Err(ApiError::Unavailable("the object store belongs to another cluster; see `roadstead doctor`"));
        }
        Err(error) => {
            tracing::warn!(error = &error as &dyn std::error::Error, "the backup of the metadata failed");
            return Err(ApiError::Unavailable("the backup could not be stored; see the gateway's log for the cause"));
        }
    };

    let name = name.to_string();
    call.record(backed_up(&name), "ok".to_owned()).await;
    Ok(Backup { name, bytes: bytes as u64 })
}

async fn take_over(call: MaintenanceCall) -> Result<(), ApiError> {
    match call.services.scrubber.owner.take_over().await {
        Ok(()) => call.record(taken_over(&call.common.region), "ok".to_owned()).await,
        Err(OwnerError::Metadata(error)) => return Err(error.into()),
        Err(_) => return Err(ApiError::Unavailable("the object store is unreachable; try again later")),
    }
    Ok(())
}

async fn collect_garbage(call: MaintenanceCall, fields: GarbageFields) -> Result<Reply<Lines<Garbage>>, ApiError> {
    Ok(progress::reply(call.until_end(), move |progress| async move {
        let last = match find_garbage(&call, &fields, &progress).await {
            Ok(garbage) => Garbage { is_complete: true, ..garbage },
            Err(error) => Garbage { error: Some(error.to_string()), ..Garbage::default() },
        };
        progress.send(&last).await;
    }))
}

async fn find_garbage(
    call: &MaintenanceCall,
    fields: &GarbageFields,
    progress: &Progress<Garbage>,
) -> Result<Garbage, ScrubError> {
    let is_dry_run = fields.dry_run.unwrap_or(false);
    let age = call.services.scrubber.unknown_after.min(REQUESTED_AGE);
    let found = |listed: ListedObjects| Garbage {
        listed_objects: listed.objects,
        unknown_objects: listed.unknown_objects,
        unknown_bytes: listed.unknown_bytes,
        young_bytes: listed.young_bytes,
        ..Garbage::default()
    };

    let listed = call.services.scrubber.find_unknown(age, !is_dry_run, |listed| progress.report(&found(listed)));
    let mut garbage = found(listed.await?);
    garbage.reclaimable_bytes = call.common.store_usage().await?.retired_bytes;

    let end = tokio::time::Instant::now() + DELETION_WAIT;
    while !is_dry_run && garbage.reclaimable_bytes > 0 && tokio::time::Instant::now() < end {
        progress.report(&garbage);
        tokio::time::sleep(Duration::from_millis(200)).await;
        garbage.reclaimable_bytes = call.common.store_usage().await?.retired_bytes;
    }
    Ok(garbage)
}

async fn scrub(call: MaintenanceCall) -> Result<Reply<Lines<Scrub>>, ApiError> {
    Ok(progress::reply(call.until_end(), move |progress| async move {
        let last = match verify_all(&call, &progress).await {
            Ok(scrub) => Scrub { is_complete: scrub.error.is_none(), ..scrub },
            Err(error) => Scrub { error: Some(error.to_string()), ..Scrub::default() },
        };
        progress.send(&last).await;
    }))
}

async fn verify_all(call: &MaintenanceCall, progress: &Progress<Scrub>) -> Result<Scrub, MetaError> {
    let total_bytes = call.common.store_usage().await?.live_bytes;
    let mut scrub = Scrub { total_bytes, ..Scrub::default() };
    let mut after = None;
    loop {
        let verified = call.services.scrubber.verify(after, SCRUB_RATE).await?;
        scrub.verified_objects += verified.objects;
        scrub.verified_bytes += verified.bytes;

        for (object, is_repaired) in verified.damaged {
            scrub.damaged_objects += 1;
            scrub.repaired_objects += u64::from(is_repaired);
            let image =
                object.references.first().map(|(upstream, repository)| match call.snapshot().upstream(*upstream) {
                    Some(view) => view.full_name(repository).into(),
                    None => repository.to_string(),
                });
            let damaged = Some(DamagedObject { digest: object.object.digest.to_string(), image, is_repaired });
            progress.send(&Scrub { damaged, ..scrub.clone() }).await;
        }

        if let Some(error) = verified.unread {
            scrub.error = Some(format!("not all objects could be read: {error}"));
        }
        progress.report(&scrub);

        after = verified.next;
        if after.is_none() {
            return Ok(scrub);
        }
    }
}
