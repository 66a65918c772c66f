//! Measures the index with the audit log of one region of a large fleet: 20 gateways, 2,000 runners, 20,000 tags, and
//! 80,000 pulls and 1,000 new images a day.
//!
//! `AUDIT_DAYS` (default 90) and `AUDIT_PERCENT` (default 100) set the size. At full size, a day takes about 120 MB in the
//! temporary directory.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Instant;

use futures::TryStreamExt as _;
use roadstead_base::reference_clock::ReferenceClock;
use roadstead_base::secrets::encryption::Keyring;
use roadstead_base::telemetry::Telemetry;
use roadstead_proto::clock::ManualClock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::day::Day;
use roadstead_proto::time::Timestamp;
use roadstead_storage::local_files::disk::LocalDisk;
use roadstead_storage::object::{IndexPart, ObjectTier, ObjectTierOptions};
use roadstead_storage::testing::sample::checksum_keys;
use tempfile::TempDir;

use super::sample::{Files, Pull};
use crate::audit::events::EventSearch;
use crate::audit::filter::AuditFilter;
use crate::audit::read::AuditReader;
use crate::audit::segment::SegmentFormat;
use crate::audit::tests::NOON;
use crate::metrics::RecordMetrics;

const DAY_MS: u64 = 86_400_000;
/// Gets one pull in twenty, and never moves.
const POPULAR: &str = "docker.io/library/alpine:3";
/// Gets one pull in ten thousand, and at least one a day.
const RARE: &str = "registry.example.com/shop/legacy:1.0";

fn setting(name: &str, default: u32) -> u32 {
    std::env::var(name).map_or(default, |text| text.parse().expect("the setting is a number"))
}

/// The pulls of a day. Every sixteenth is of one of that day's new images.
fn pulls_of(day: Day, percent: u64) -> impl Iterator<Item = Pull> {
    let scaled = move |full: u64| (full * percent / 100).max(1);
    let count = scaled(80_000);

    (0..count).map(move |number| {
        let at = Timestamp(day.start().0 + number * DAY_MS / count);
        let random = |salt: u64, below: u64| {
            let mixed = (at.0 + salt).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            ((mixed ^ (mixed >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93) >> 32) % below
        };
        let image = match number {
            _ if number % 10_000 == 1 => RARE.to_owned(),
            _ if number % 20 == 0 => POPULAR.to_owned(),
            _ if number % 16 == 3 => {
                let build = number / 80;
                format!("registry.example.com/team/app-{}:build-{}-{build}", build % scaled(2000), day.0)
            }
            _ => {
                let tag = random(1, scaled(20_000));
                format!("registry.example.com/team/app-{}:1.{}", tag / 10, tag % 10)
            }
        };
        Pull { machine: random(2, scaled(2000)), gateway: random(3, scaled(20)), layers: 3, ..Pull::of(&image, at) }
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a benchmark; see docs/running/sizing.md"]
async fn a_region_of_a_large_fleet() {
    let (days, percent) = (setting("AUDIT_DAYS", 90), setting("AUDIT_PERCENT", 100));
    let (bucket, spool) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let options = ObjectTierOptions::local(8 << 20, 1 << 20);
    let segments = ObjectTier::open_local(bucket.path(), &checksum_keys(), options).await.unwrap().segments();
    let format = SegmentFormat::new(&Keyring::generate().unwrap());
    let period = Day::of(NOON).before(days).start()..Day::of(NOON).start();

    let (mut files, mut file_bytes) = (0, 0);
    for ago in 1..=days {
        let mut of_day = Files::default();
        for pull in pulls_of(Day::of(NOON).before(ago), percent.into()) {
            of_day.add(&pull);
        }
        for (name, content) in of_day.encode(&format) {
            let folder = bucket.path().join(format!("audit/{}", name.folder()));
            std::fs::create_dir_all(&folder).unwrap();
            std::fs::write(folder.join(name.file()), &content).unwrap();
            files += 1;
            file_bytes += content.len();
        }
    }
    println!("{days} days at {percent} %: {files} files with {file_bytes} bytes");

    let metrics = RecordMetrics::new(&Telemetry::new().unwrap().meter());
    let reader = AuditReader::new(spool.path().into(), LocalDisk::new(spool.path()), segments.clone(), format, metrics);
    let mut indexer = reader.indexer(Arc::new(ReferenceClock::new(Arc::new(ManualClock::at(NOON)))));
    let began = Instant::now();
    while indexer.step().await.unwrap() {}
    let indexes = segments.indexes().all().await.unwrap();
    let bytes = |part| indexes.iter().map(|index| index.sizes[&part]).sum::<u64>();
    let (blocks, directories) = (bytes(IndexPart::Blocks), bytes(IndexPart::Directory));
    println!("indexed in {:.1?}: {blocks} bytes of blocks, {directories} of directories", began.elapsed());

    let digest = |image| Some(BTreeSet::from([Pull::of(image, NOON).digest(0)]));
    let by_name = Some("shop/legacy:1.0".parse().unwrap());
    for (question, filter) in [
        ("a rare digest", AuditFilter { served: digest(RARE), ..AuditFilter::default() }),
        ("a rare tag", AuditFilter { image: by_name, ..AuditFilter::default() }),
        ("the most popular digest", AuditFilter { served: digest(POPULAR), ..AuditFilter::default() }),
    ] {
        let began = Instant::now();
        let search = EventSearch { period: period.clone(), filter, ..EventSearch::default() };
        let mut batches = reader.export(GroupId(1), search).await.unwrap();
        let (mut pulls, mut machines) = (0, HashSet::new());
        while let Some(events) = batches.try_next().await.unwrap() {
            pulls += events.len();
            machines.extend(events.into_iter().map(|event| event.client));
        }

        println!("{question}: {pulls} pulls by {} machines in {:.2?}", machines.len(), began.elapsed());
        assert!(pulls >= days as usize);
    }
}
