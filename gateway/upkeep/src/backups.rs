//! Writes backups of the metadata to this region's object store, and reads them for a restore.
//!
//! A backup is a raft snapshot, split into parts. Each part is compressed and then encrypted, and the encryption is
//! bound to the part's name. In each region, the longest-running gateway writes the backups. There is no index of
//! backups: gateways find them by listing the store.
//!
//! A backup is ignored unless the cluster's secret key decrypts it, because anyone with write access to the store can
//! create objects that look like backups.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io::{self, Read as _, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use flate2::Compression;
use flate2::read::{GzDecoder, GzEncoder};
use futures::TryStreamExt as _;
use parking_lot::Mutex;
use roadstead_base::secrets::encryption::{Keyring, SealError};
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::clock::Clock;
use roadstead_proto::day::Day;
use roadstead_proto::epoch::Revision;
use roadstead_proto::limits;
use roadstead_proto::metadata::{MetaError, SnapshotPieces};
use roadstead_proto::offload::offload;
use roadstead_proto::time::Timestamp;
use roadstead_storage::error::StorageError;
pub use roadstead_storage::object::BackupKind;
use roadstead_storage::object::{Backup, BackupName, BackupPart, ClusterObjects};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::store_space::{BucketOwner, OwnerError};
use crate::metrics::UpkeepMetrics;
use roadstead_cache::cluster::session::Session;

/// A backup is stored in parts of about this many bytes of metadata each, measured before compression.
const PART_BYTES: usize = 8 << 20;
/// Size limit for reading one part of a backup. It is generous, because a part is filled in whole chunks and may
/// therefore exceed [`PART_BYTES`].
const OBJECT_MAX_BYTES: u64 = 4 * PART_BYTES as u64;
/// Pause before a failed backup is tried again. It is long, because each attempt may read the whole metadata.
const FAILED_BACKUP_PAUSE: Duration = Duration::from_mins(10);
/// How long after a recall or a revocation its backup begins. A series of changes then shares one backup, and the
/// gateways have time to report who pulled the recalled digests.
const TRIGGERED_BACKUP_DELAY: Duration = Duration::from_secs(5);
/// This many of the newest backups of each kind are always kept.
const KEPT_NEWEST: usize = 6;
/// For this many days, the last scheduled backup of each day is kept in addition to the newest ones. A mistake may be
/// noticed only days later.
const KEPT_DAYS: usize = 7;

/// Why a backup could not be written or read.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Owner(#[from] OwnerError),
    #[error(transparent)]
    Metadata(#[from] MetaError),
    #[error(transparent)]
    Store(#[from] StorageError),
    #[error("it is encrypted with another secret key: use the key that was in use when the backup was made")]
    OtherKey,
    #[error("the object {0} is damaged: choose an older backup")]
    Damaged(BackupPart),
    #[error("another gateway was writing one at the same time; try again")]
    Displaced,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Writes backups of the metadata on a schedule and after recalls and revocations, and deletes old ones.
pub struct Backups {
    owner: BucketOwner,
    session: Arc<Session>,
    snapshots: Arc<Snapshots>,
    keyring: Arc<Keyring>,
    clock: Arc<dyn Clock>,
    metrics: UpkeepMetrics,
    /// The time between two backups. `None` if no backups are written.
    interval: Option<Duration>,
    started_at: Instant,
    /// The timestamp of the newest backup that is known to be in the object store. Zero if there is none.
    newest: AtomicU64,
    /// Whether this cluster's secret key decrypts each backup in the store, so that each is read only once.
    decryptable: Mutex<BTreeMap<BackupName, bool>>,
    /// Held while a backup is written, because a writer deletes the incomplete backups that it finds.
    writing: tokio::sync::Mutex<()>,
}

impl Backups {
    pub fn new(
        owner: BucketOwner,
        session: Arc<Session>,
        snapshots: Arc<Snapshots>,
        keyring: Arc<Keyring>,
        clock: Arc<dyn Clock>,
        metrics: UpkeepMetrics,
        interval: Option<Duration>,
    ) -> Self {
        Self {
            owner,
            session,
            snapshots,
            keyring,
            clock,
            metrics,
            interval,
            started_at: Instant::now(),
            newest: AtomicU64::new(0),
            decryptable: Mutex::default(),
            writing: tokio::sync::Mutex::default(),
        }
    }

    pub fn interval(&self) -> Option<Duration> {
        self.interval
    }

    /// When the newest complete backup of this cluster began.
    pub fn newest(&self) -> Option<Timestamp> {
        let millis = self.newest.load(Ordering::Relaxed);
        if millis == 0 || self.owner.objects.has_other_owner() {
            return None;
        }
        Some(Timestamp(millis))
    }

    /// Whether the last two scheduled backups were both missed.
    pub fn is_overdue(&self) -> bool {
        self.interval
            .is_some_and(|interval| self.age() > interval.saturating_mul(2).saturating_add(FAILED_BACKUP_PAUSE))
    }

    fn age(&self) -> Duration {
        match self.newest() {
            Some(at) => self.clock.now().since(at),
            None => self.started_at.elapsed(),
        }
    }

    /// Writes backups whenever they are due. Returns only if backups are turned off.
    pub async fn run(self: Arc<Self>) {
        let Some(interval) = self.interval else { return };
        tokio::join!(
            self.run_schedule(interval),
            self.run_triggered(BackupKind::Recall, |snapshot| snapshot.last_recall),
            self.run_triggered(BackupKind::Revocation, |snapshot| snapshot.last_revocation),
        );
    }

    async fn run_schedule(&self, interval: Duration) {
        let pause = limits::CHECK_EVERY.min(interval);
        let mut next_attempt = Instant::now() + pause;
        // A process writes its first backup even if the store already has a recent one. That existing backup may date
        // from before a restore or a change of the secret key, or come from another cluster that used the store before.
        let mut has_written = false;

        loop {
            has_written &= !self.owner.objects.has_other_owner();
            // If the store is unavailable, the attempt to write a backup below reports that.
            let has_recent = self.has_scheduled_within(interval).await.unwrap_or_else(|_| self.age() < interval);
            let is_due = !has_written || !has_recent;

            if is_due && Instant::now() >= next_attempt && self.session.is_oldest_in_region() {
                match self.create(BackupKind::Scheduled).await {
                    Ok(_) => has_written = true,
                    Err(BackupError::Owner(OwnerError::Other { .. })) => {}
                    Err(error) => {
                        warn!(error = &error as &dyn Error, "the scheduled backup failed and will be retried");
                        next_attempt = Instant::now() + FAILED_BACKUP_PAUSE.min(interval);
                    }
                }
            }

            self.metrics.backup_age.set(self.age().as_secs());
            self.metrics.backup_interval.set(interval.as_secs());
            sleep(pause).await;
        }
    }

    /// Writes a backup whenever `last_change` returns another revision. Changes that are made before the backup begins
    /// share it.
    ///
    /// There is no rate limit beyond the delay, because anyone who could use it up would hold back an admin's change.
    async fn run_triggered(&self, kind: BackupKind, last_change: fn(&Snapshot) -> Revision) {
        let mut backed_up = last_change(&self.snapshots.current());
        let mut delay = TRIGGERED_BACKUP_DELAY;

        loop {
            self.snapshots.wait_until(|snapshot| last_change(snapshot) != backed_up).await;
            sleep(delay).await;
            if !self.session.is_oldest_in_region() || self.owner.objects.has_other_owner() {
                // The backup stays due, in case this gateway takes over from one that did not get to write it.
                continue;
            }

            let included = last_change(&self.snapshots.current());
            match self.create(kind).await {
                Ok(_) => {
                    backed_up = included;
                    delay = TRIGGERED_BACKUP_DELAY;
                }
                Err(error) => {
                    warn!(
                        error = &error as &dyn Error,
                        "the backup after a recall or revocation failed and will be retried"
                    );
                    delay = limits::CHECK_EVERY.min(2 * delay);
                }
            }
        }
    }

    /// The complete backups that the cluster's secret key decrypts, newest first.
    ///
    /// # Errors
    /// If the store cannot be listed.
    pub async fn list(&self) -> Result<Vec<BackupName>, BackupError> {
        let backups = self.owner.store.backups().await?;
        Ok(self.select_own(&backups).await.iter().map(|backup| backup.name).collect())
    }

    async fn has_scheduled_within(&self, interval: Duration) -> Result<bool, BackupError> {
        let backups = self.owner.store.backups().await?;
        let own = self.select_own(&backups).await;
        let scheduled = own.iter().find(|backup| backup.name.kind() == BackupKind::Scheduled);
        Ok(scheduled.is_some_and(|backup| self.clock.now().since(backup.name.time()) < interval))
    }

    /// Selects the usable backups of this cluster from a listing of the store, and records the time of the newest.
    async fn select_own<'a>(&self, backups: &'a [Backup]) -> Vec<&'a Backup> {
        let listed: BTreeSet<BackupName> = backups.iter().map(|backup| backup.name).collect();
        self.decryptable.lock().retain(|name, _| listed.contains(name));

        let mut own = Vec::new();
        for backup in usable(backups, self.clock.now()) {
            if self.is_own(backup).await {
                own.push(backup);
            }
        }

        self.newest.store(own.first().map_or(0, |backup| backup.name.time().0), Ordering::Relaxed);
        own
    }

    /// Whether the cluster's secret key decrypts a backup. One that cannot be read is tried again next time, because
    /// the store may have been unavailable.
    async fn is_own(&self, backup: &Backup) -> bool {
        if let Some(&is_own) = self.decryptable.lock().get(&backup.name) {
            return is_own;
        }

        let is_own = match check_key(&self.owner.store, &self.keyring, backup).await {
            Ok(()) => true,
            Err(BackupError::OtherKey | BackupError::Damaged(_)) => {
                warn!(backup = %backup.name, "ignoring a backup in the store that the secret key cannot decrypt");
                false
            }
            Err(error) => {
                warn!(backup = %backup.name, %error, "ignoring a backup in the store that cannot be read");
                return false;
            }
        };
        self.decryptable.lock().insert(backup.name, is_own);
        is_own
    }

    /// Writes a backup now, and deletes those that are no longer needed. Returns its name and its size in bytes.
    ///
    /// # Errors
    /// If the metadata or the store is unavailable, or if the store belongs to another cluster.
    pub async fn create(&self, kind: BackupKind) -> Result<(BackupName, usize), BackupError> {
        let _writing = self.writing.lock().await;
        self.owner.check().await?;

        // A backup that was damaged since it was last read must not displace an intact one.
        self.decryptable.lock().retain(|_, is_own| !*is_own);
        // Old backups are also deleted before writing, so that the incomplete ones of failed attempts do not
        // accumulate.
        self.delete_unneeded().await?;

        // A restore takes the last name, so two backups must not share a second.
        let earliest = self.newest().map_or(Timestamp(0), |newest| newest.after(Duration::from_secs(1)));
        let backup = BackupName::new(self.clock.now().max(earliest), kind);
        let pieces = self.owner.meta.snapshot().await?;
        let bytes = write(&self.owner.store, &self.keyring, backup, pieces).await?;

        let stored = self.owner.store.backups().await?;
        if !stored.iter().any(|listed| listed.name == backup && listed.is_complete()) {
            return Err(BackupError::Displaced);
        }

        self.decryptable.lock().remove(&backup);
        self.newest.store(backup.time().0, Ordering::Relaxed);
        info!(%backup, bytes, "wrote a backup of the metadata");
        self.delete_unneeded().await?;
        Ok((backup, bytes))
    }

    async fn delete_unneeded(&self) -> Result<(), BackupError> {
        let backups = self.owner.store.backups().await?;
        let own = self.select_own(&backups).await;
        for backup in unneeded(&backups, &own) {
            if let Err(error) = self.owner.store.delete(backup).await {
                warn!(backup = %backup.name, %error, "an old backup cannot be deleted");
            }
        }
        Ok(())
    }
}

/// Writes a raft snapshot of the metadata to the object store as a backup. Returns the number of bytes stored.
async fn write(
    store: &ClusterObjects,
    keyring: &Arc<Keyring>,
    backup: BackupName,
    mut pieces: SnapshotPieces,
) -> Result<usize, BackupError> {
    let mut part = BackupPart { backup, number: 0, is_last: false };
    let mut bytes = 0;
    while !part.is_last {
        let mut content = Vec::new();
        while content.len() < PART_BYTES && !part.is_last {
            let piece = pieces.try_next().await?;
            part.is_last = piece.is_none();
            content.extend(piece.unwrap_or_default());
        }

        let keyring = Arc::clone(keyring);
        let object = offload(move || encode(&keyring, part, &content)).await.map_err(io::Error::other)??;
        bytes += object.len();
        store.put_part(part, object.into()).await?;
        part.number += 1;
    }
    Ok(bytes)
}

fn encode(keyring: &Keyring, part: BackupPart, content: &[u8]) -> io::Result<Vec<u8>> {
    let mut compressed = Vec::new();
    GzEncoder::new(content, Compression::fast()).read_to_end(&mut compressed)?;
    keyring.seal_object(&part.to_string(), compressed).map_err(io::Error::other)
}

/// Reads one part of a backup, decrypts and decompresses it, and writes the result to `out`.
///
/// # Errors
/// If the object cannot be read or decrypted, or `out` fails.
pub async fn read_part(
    store: &ClusterObjects,
    keyring: &Keyring,
    part: BackupPart,
    out: &mut impl Write,
) -> Result<(), BackupError> {
    let compressed = open_part(store, keyring, part).await?;
    io::copy(&mut GzDecoder::new(&compressed[..]), out)?;
    Ok(())
}

async fn open_part(store: &ClusterObjects, keyring: &Keyring, part: BackupPart) -> Result<Vec<u8>, BackupError> {
    let object = store.get_part(part, OBJECT_MAX_BYTES).await?.ok_or(BackupError::Damaged(part))?;
    match keyring.open_object(&part.to_string(), &object) {
        Ok(mut compressed) => Ok(std::mem::take(&mut *compressed)),
        Err(SealError::OtherKey) => Err(BackupError::OtherKey),
        Err(_) => Err(BackupError::Damaged(part)),
    }
}

/// The complete backups, the newest first. Backups that are dated in the future are left out.
pub fn usable(backups: &[Backup], now: Timestamp) -> impl Iterator<Item = &Backup> {
    backups
        .iter()
        .filter(move |backup| backup.is_complete() && backup.name.time() <= now.after(limits::WRONG_CLOCK_MARGIN))
}

/// Checks that the secret key decrypts a complete backup, by opening its last part. That part is written after all
/// others.
///
/// # Errors
/// [`BackupError::OtherKey`] or [`BackupError::Damaged`] if this key has not written the backup.
pub async fn check_key(store: &ClusterObjects, keyring: &Keyring, backup: &Backup) -> Result<(), BackupError> {
    let last_part = *backup.parts.last().expect("a listed backup has a part");
    open_part(store, keyring, last_part).await?;
    Ok(())
}

/// Selects the backups to delete. `own` lists the complete backups that the current secret key decrypts, newest first.
///
/// A complete backup is deleted only when enough newer ones exist, so some remain even if new backups keep failing.
/// Every backup expires once scheduled ones from `KEPT_DAYS` different days have followed it. That includes those that
/// are not in `own`, which may have been written with an earlier key.
fn unneeded<'a>(backups: &'a [Backup], own: &[&Backup]) -> Vec<&'a Backup> {
    let of_kind = |kind: BackupKind| own.iter().map(|backup| backup.name).filter(move |name| name.kind() == kind);

    let mut daily: Vec<BackupName> = of_kind(BackupKind::Scheduled).collect();
    daily.dedup_by_key(|name| Day::of(name.time()));
    daily.truncate(KEPT_DAYS);

    backups
        .iter()
        .filter(|backup| !daily.contains(&backup.name))
        .filter(|backup| {
            let is_expired = daily.get(KEPT_DAYS - 1).is_some_and(|oldest| backup.name < *oldest);
            let is_displaced = of_kind(backup.name.kind()).skip(KEPT_NEWEST).any(|name| name == backup.name);
            !backup.is_complete() || is_expired || is_displaced
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3600 * 1000;

    fn backup(hour: u64, parts: &[(u32, bool)]) -> Backup {
        let name = BackupName::new(Timestamp(hour * HOUR), BackupKind::Scheduled);
        Backup {
            name,
            parts: parts.iter().map(|&(number, is_last)| BackupPart { backup: name, number, is_last }).collect(),
        }
    }

    fn unneeded_at(backups: &[Backup], hour: u64) -> Vec<&Backup> {
        unneeded(backups, &usable(backups, Timestamp(hour * HOUR)).collect::<Vec<_>>())
    }

    #[tokio::test]
    async fn a_large_snapshot_comes_back_from_its_parts_and_one_that_breaks_off_is_no_backup() {
        let store = roadstead_storage::testing::faulty::FaultyStore::in_memory_bucket().cluster_objects();
        let keyring = Arc::new(Keyring::generate().unwrap());
        let pieces = || (0..3).map(|byte| Ok(vec![byte; PART_BYTES / 2]));
        let [first, second] = [1, 2].map(|hour| BackupName::new(Timestamp(hour * HOUR), BackupKind::Scheduled));
        write(&store, &keyring, first, Box::pin(futures::stream::iter(pieces()))).await.unwrap();
        let broken = pieces().chain([Err(MetaError::Compacted)]);
        write(&store, &keyring, second, Box::pin(futures::stream::iter(broken))).await.unwrap_err();

        let backups = store.backups().await.unwrap();
        let newest = usable(&backups, second.time()).next().unwrap();
        assert_eq!((backups.len(), newest.name, newest.parts.len()), (2, first, 2));
        let mut snapshot = Vec::new();
        for part in &newest.parts {
            read_part(&store, &keyring, *part, &mut snapshot).await.unwrap();
        }
        assert!(snapshot == pieces().map(Result::unwrap).collect::<Vec<_>>().concat());
    }

    #[test]
    fn the_last_six_backups_stay_and_one_for_each_of_seven_days() {
        let mut backups = Vec::new();
        for hour in (0..=30 * 24).step_by(4) {
            backups.insert(0, backup(hour, &[(0, true)]));
            let deleted: Vec<Backup> = unneeded_at(&backups, hour).into_iter().cloned().collect();
            backups.retain(|backup| !deleted.contains(backup));
        }
        let ages: Vec<u64> = backups.iter().map(|backup| 30 * 24 - backup.name.time().0 / HOUR).collect();
        assert_eq!(ages, [0, 4, 8, 12, 16, 20, 28, 52, 76, 100, 124]);
        assert_eq!(unneeded_at(&backups, 400 * 24), [] as [&Backup; 0]);
    }

    #[test]
    fn backups_after_revocations_displace_only_each_other() {
        let kinds = [BackupKind::Scheduled, BackupKind::Manual, BackupKind::Recall];
        let mut backups = Vec::new();
        for (hour, kind) in (0..).zip(kinds.into_iter().chain([BackupKind::Revocation; 20])) {
            let name = BackupName::new(Timestamp(hour * HOUR), kind);
            backups.insert(0, Backup { name, parts: vec![BackupPart { backup: name, number: 0, is_last: true }] });
        }

        let older_revocations: Vec<&Backup> = backups[KEPT_NEWEST..20].iter().collect();
        assert_eq!(unneeded_at(&backups, 24), older_revocations);
    }

    #[test]
    fn a_backup_with_a_missing_part_or_from_the_future_is_not_the_newest() {
        let backups = [
            backup(99, &[(0, true)]),
            backup(3, &[(0, false)]),
            backup(2, &[(1, true)]),
            backup(1, &[(0, false), (1, true)]),
        ];
        assert_eq!(usable(&backups, Timestamp(4 * HOUR)).collect::<Vec<_>>(), [&backups[3]]);
        assert_eq!(unneeded_at(&backups, 4), [&backups[1], &backups[2]]);
    }

    #[test]
    fn a_backup_of_another_key_stays_until_own_ones_of_seven_days_have_followed() {
        let backups: Vec<Backup> = (0..=7).rev().map(|day| backup(day * 24, &[(0, true)])).collect();
        let own: Vec<&Backup> = backups.iter().collect();
        assert_eq!(unneeded(&backups, &own[..6]), [] as [&Backup; 0]);
        assert_eq!(unneeded(&backups, &own[..7]), [&backups[7]]);
    }
}
