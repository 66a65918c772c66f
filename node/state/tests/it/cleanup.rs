//! Cleanup policies: one per group, when they are due, and their results.

use std::time::Duration;

use roadstead_proto::cache::entry::{ContentKind, EntryRef, Touch};
use roadstead_proto::configuration::cleanup_policy::{
    Cadence, CleanupPolicy, CleanupRun, CleanupSettings, CleanupStatus, KeepDays,
};
use roadstead_proto::configuration::registry::{GroupId, RegionId, UpstreamId};
use roadstead_proto::epoch::FencingToken;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::{Command, EndCleanup, UpdateCleanupPolicy};
use roadstead_proto::metadata::outcome::{CleanupProgress, Outcome};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::time::Timestamp;
use roadstead_state::read;
use roadstead_state::rows::{Rows as _, RowsMut as _};
use roadstead_state::table::{self, Table};

use crate::world::{World, by_digest, tag};

const GROUP: GroupId = GroupId(1);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn enabled() -> CleanupSettings {
    CleanupSettings { enabled: true, ..CleanupSettings::default() }
}

/// A group without a policy.
fn group() -> World {
    let mut world = World::new();
    world.registry("1", "hub");
    world
}

/// A group whose policy runs every seven days.
fn with_policy() -> World {
    let mut world = group();
    world.propose(Command::CreateCleanupPolicy { group: GROUP, settings: enabled() }).unwrap();
    world
}

fn change() -> UpdateCleanupPolicy {
    UpdateCleanupPolicy {
        group: GROUP,
        enabled: None,
        keep: None,
        cadence: None,
        notify_on_success: None,
        notify_on_failure: None,
    }
}

fn end(run: FencingToken, failure: Option<&str>) -> Command {
    let failure = failure.map(str::to_owned);
    Command::EndCleanup(EndCleanup { group: GROUP, run, deleted_entries: 3, deleted_bytes: 4_000, failure })
}

/// A group with one upstream, whose cleanup runs every day and removes entries that were unused for a day.
fn with_daily_cleanup() -> (World, UpstreamId) {
    let mut world = World::new();
    let registry = world.registry("1", "hub");
    let upstream = world.upstream(registry, "a");
    let settings = CleanupSettings { keep: KeepDays::new(1).unwrap(), cadence: Cadence::new(1).unwrap(), ..enabled() };
    world.propose(Command::CreateCleanupPolicy { group: GROUP, settings }).unwrap();
    (world, upstream)
}

impl World {
    fn policy(&self) -> CleanupPolicy {
        self.configuration().cleanup_policies.remove(0)
    }

    fn advance(&mut self, time: Duration) {
        self.now = self.now.after(time);
    }

    #[track_caller]
    fn cleanup_command(&mut self, command: Command) -> CleanupProgress {
        match self.propose(command) {
            Ok(Outcome::Cleaned(progress)) => progress,
            other => panic!("expected progress, got {other:?}"),
        }
    }

    #[track_caller]
    fn begin(&mut self) -> FencingToken {
        self.cleanup_command(Command::BeginCleanup { group: GROUP, keep: None }).run
    }

    #[track_caller]
    fn step(&mut self, run: FencingToken) -> CleanupProgress {
        self.cleanup_command(Command::DropUnused { group: GROUP, run, confirmed: Timestamp(u64::MAX) })
    }

    /// A whole run. Returns the number and the size of the removed entries.
    #[track_caller]
    fn clean(&mut self) -> (u64, u64) {
        let run = self.begin();
        let mut progress = self.step(run);
        while !progress.is_complete {
            progress = self.step(run);
        }
        self.propose(end(run, None)).unwrap();
        (progress.deleted_entries, progress.deleted_bytes)
    }

    /// Records the use of an entry; `downloads` is 0 if a client only checked it.
    fn touch(&mut self, entry: &EntryRef, downloads: u64) {
        let touch = Touch { entry: entry.clone(), group: GroupId(1), downloads, downloaded_at: self.now };
        self.propose(Command::RecordUsage { region: RegionId::default_region(), touches: vec![touch] }).unwrap();
    }
}

#[test]
fn a_group_has_at_most_one_policy() {
    let mut world = group();
    let create = |group, settings| Command::CreateCleanupPolicy { group, settings };
    let missing_group = GroupId(9);
    world.assert_refused(create(missing_group, enabled()), Refusal::NoGroup(missing_group));
    for command in [
        Command::UpdateCleanupPolicy(change()),
        Command::DeleteCleanupPolicy(GROUP),
        Command::BeginCleanup { group: GROUP, keep: None },
    ] {
        world.assert_refused(command, Refusal::NoCleanupPolicy(GROUP));
    }
    world.assert_refused(
        Command::DropUnused { group: GROUP, run: FencingToken(1), confirmed: Timestamp(u64::MAX) },
        Refusal::LeaseLost,
    );
    world.assert_refused(end(FencingToken(1), None), Refusal::LeaseLost);
    world.propose(create(GROUP, CleanupSettings::default())).unwrap();
    let expected = CleanupPolicy {
        group: GROUP,
        settings: CleanupSettings::default(),
        next_run_at: None,
        running_since: None,
        last_run: None,
        created_at: world.now,
        updated_at: world.now,
    };
    assert_eq!(world.configuration().cleanup_policies, [expected]);
    world.assert_refused(create(GROUP, enabled()), Refusal::HasCleanupPolicy(GROUP));
    assert_eq!(Refusal::HasCleanupPolicy(GROUP).field(), Some("group"));
    world.propose(Command::DeleteCleanupPolicy(GROUP)).unwrap();
    world.propose(create(GROUP, enabled())).unwrap();
    assert_eq!(world.policy().next_run_at, Some(world.now.after(7 * DAY)));
}

#[test]
fn only_a_change_of_the_schedule_moves_the_next_run() {
    let mut world = with_policy();
    let first = world.policy();
    world.now = world.now.after(DAY);
    let unchanged = world.apply(Command::UpdateCleanupPolicy(change()));
    assert_eq!((unchanged.outcome, unchanged.changes), (Ok(Outcome::Done), vec![]));
    let keep = KeepDays::new(365).unwrap();
    let update = UpdateCleanupPolicy { keep: Some(keep), notify_on_failure: Some(true), ..change() };
    world.propose(Command::UpdateCleanupPolicy(update)).unwrap();
    let policy = world.policy();
    assert_eq!(
        (policy.next_run_at, policy.updated_at, policy.created_at),
        (first.next_run_at, world.now, first.created_at)
    );
    assert_eq!(policy.settings, CleanupSettings { keep, notify_on_failure: true, ..enabled() });

    let daily = UpdateCleanupPolicy { cadence: Some(Cadence::new(1).unwrap()), ..change() };
    world.propose(Command::UpdateCleanupPolicy(daily)).unwrap();
    assert_eq!(world.policy().next_run_at, Some(world.now.after(DAY)));
    world.propose(Command::UpdateCleanupPolicy(UpdateCleanupPolicy { enabled: Some(false), ..change() })).unwrap();
    assert_eq!(world.policy().next_run_at, None);
    assert!(!world.policy().may_begin(Timestamp(u64::MAX)), "a disabled policy is never due");
    let enable = UpdateCleanupPolicy { enabled: Some(true), notify_on_success: Some(true), ..change() };
    world.propose(Command::UpdateCleanupPolicy(enable)).unwrap();
    let policy = world.policy();
    assert_eq!((policy.next_run_at, policy.settings.notify_on_success), (Some(world.now.after(DAY)), true));
}

#[test]
fn the_result_of_a_run_is_recorded() {
    let mut world = with_policy();
    let due = world.policy().next_run_at.unwrap();
    let early = due.before(Duration::from_millis(1));
    assert!(!world.policy().may_begin(early) && world.policy().may_begin(due));
    world.now = early;
    world.assert_refused(Command::BeginCleanup { group: GROUP, keep: None }, Refusal::Changed);
    world.now = due;
    let run = world.begin();
    assert_eq!((world.policy().running_since, world.policy().status()), (Some(due), CleanupStatus::Running));
    world.assert_refused(end(FencingToken(run.0 - 1), None), Refusal::LeaseLost);
    world.propose(end(run, None)).unwrap();
    world.assert_refused(end(run, None), Refusal::LeaseLost);
    let policy = world.policy();
    let result = CleanupRun { at: world.now, deleted_entries: 3, deleted_bytes: 4_000, failure: None };
    assert_eq!((policy.last_run.as_ref(), policy.status()), (Some(&result), CleanupStatus::Scheduled));
    assert_eq!((policy.running_since, policy.next_run_at), (None, Some(world.now.after(7 * DAY))));

    world.advance(7 * DAY);
    let run = world.begin();
    assert_eq!(world.policy().last_run, Some(result), "the last result is kept until the next run ends");
    let long = "ä".repeat(limits::FAILURE_MESSAGE_MAX + 9);
    world.propose(end(run, Some(&long))).unwrap();
    let policy = world.policy();
    assert_eq!(policy.status(), CleanupStatus::Failed);
    let failure = policy.last_run.and_then(|run| run.failure);
    assert_eq!(failure.map(|text| text.chars().count()), Some(limits::FAILURE_MESSAGE_MAX));
    assert!(policy.next_run_at.is_some(), "a failed cleanup runs again");
}

#[test]
fn another_gateway_continues_a_cleanup_whose_gateway_stopped() {
    let (mut world, upstream) = with_daily_cleanup();
    for number in 0..limits::CLEANUP_STEP as u64 + 5 {
        world.pull(&by_digest(upstream, "a", &number.to_be_bytes()), &number.to_be_bytes(), ContentKind::Blob);
    }
    world.advance(3 * DAY);
    let first = world.begin();
    let almost_expired = limits::CLEANUP_SILENCE_MAX - Duration::from_millis(1);
    world.advance(almost_expired);
    assert!(!world.policy().may_begin(world.now));
    world.assert_refused(Command::BeginCleanup { group: GROUP, keep: None }, Refusal::Changed);
    let progress = world.step(first);
    let step_size = limits::CLEANUP_STEP as u64;
    assert_eq!((progress.deleted_entries, progress.is_complete), (step_size, false), "a step is bounded");

    world.advance(almost_expired);
    // Gateways do not know when the last step ended, so they try.
    assert!(world.policy().may_begin(world.now));
    world.assert_refused(Command::BeginCleanup { group: GROUP, keep: None }, Refusal::Changed);
    world.advance(Duration::from_millis(1));
    let taken_over = world.cleanup_command(Command::BeginCleanup { group: GROUP, keep: None });
    assert_eq!(
        (taken_over.deleted_entries, taken_over.deleted_bytes),
        (step_size, 8 * step_size),
        "the progress is kept"
    );
    world.assert_refused(
        Command::DropUnused { group: GROUP, run: first, confirmed: Timestamp(u64::MAX) },
        Refusal::LeaseLost,
    );
    world.assert_refused(end(first, None), Refusal::LeaseLost);
    let progress = world.step(taken_over.run);
    assert_eq!((progress.deleted_entries, progress.is_complete), (step_size + 5, true));
    assert_eq!(world.step(taken_over.run), progress, "a repeated step returns the same progress");
    assert_eq!(world.page(upstream, None, 1, 20).total, Some(0));
}

#[test]
fn entries_that_were_unused_for_too_long_are_removed() {
    let (mut world, upstream) = with_daily_cleanup();
    let old = tag(upstream, "a", "old");
    let used = tag(upstream, "a", "used");
    let layer = by_digest(upstream, "a", b"layer");
    world.pull(&old, b"old manifest", ContentKind::Manifest);
    world.pull(&used, b"used manifest", ContentKind::Manifest);
    world.pull(&layer, b"layer", ContentKind::Blob);
    world.advance(2 * DAY);
    let young = tag(upstream, "a", "young");
    world.pull(&young, b"young manifest", ContentKind::Manifest);
    let run = world.begin();
    // An earlier check would have found the entry unused. Only its state at the time of removal counts.
    world.touch(&used, 1);
    let applied = world.apply(Command::DropUnused { group: GROUP, run, confirmed: Timestamp(u64::MAX) });
    let progress = CleanupProgress { run, deleted_entries: 3, deleted_bytes: 12 + 5, is_complete: true };
    assert_eq!(applied.outcome, Ok(Outcome::Cleaned(progress)), "a tag has no size of its own");
    assert_eq!(applied.changes.len(), 1, "gateways are notified once");
    let mut remaining = world.paths(upstream, None);
    remaining.retain(|path| !path.contains("sha256"));
    assert_eq!(remaining, ["a/manifests/young", "a/manifests/used"]);
    assert_eq!(world.page(upstream, None, 1, 20).total, Some(4));
    assert_eq!(
        world.apply(Command::DropUnused { group: GROUP, run, confirmed: Timestamp(u64::MAX) }).changes,
        [],
        "nothing was removed"
    );
    world.propose(end(run, None)).unwrap();

    world.pull(&old, b"old manifest", ContentKind::Manifest);
    assert_eq!(world.page(upstream, None, 1, 20).total, Some(6), "it is cached again");
    world.advance(DAY);
    assert_eq!(world.clean(), (0, 0), "the age counts from the new entry");
}

#[test]
fn the_content_of_an_image_in_use_is_kept() {
    for downloads in [0, 1] {
        let (mut world, upstream) = with_daily_cleanup();
        let image = tag(upstream, "a", "1");
        let layer = by_digest(upstream, "a", b"layer");
        let manifest = by_digest(upstream, "a", b"manifest");
        let other = by_digest(upstream, "a", b"other");
        world.pull(&layer, b"layer", ContentKind::Blob);
        world.pull(&other, b"other", ContentKind::Blob);
        world.pull_manifest(&manifest, b"manifest", ContentKind::Manifest, &[b"layer", b"never pulled"]);
        world.pull_manifest(&image, b"index", ContentKind::Manifest, &[b"manifest", b"of another platform"]);
        // Clients have everything below the tag, and only request the digest of the tag.
        for _ in 0..20 {
            world.advance(DAY / 7);
            world.touch(&image, downloads);
        }
        assert_eq!(world.clean(), (1, 5), "only the layer that no image names, {downloads}");
        assert_eq!(world.page(upstream, None, 1, 20).total, Some(4));
        // The entries are kept as long as the tag.
        world.advance(DAY);
        assert_eq!(world.clean(), (0, 0), "{downloads}");
        world.advance(DAY);
        assert_eq!(world.clean().0, 4, "{downloads}");
        let rows = |table| world.rows.scan(table, &[], None, usize::MAX).unwrap().len();
        let tables =
            [Table::Usage, Table::EntryUses, Table::Children, Table::ContentAccess, Table::Tags, Table::Indexed];
        assert_eq!(tables.map(rows), [0; 6], "all rows of the entries are removed");
    }
}

/// Usage is recorded once an hour, and the content of an image must not be removed before the image.
#[test]
fn a_recorded_use_counts_until_the_next_one_is_recorded() {
    for downloads in [0, 1] {
        let (mut world, upstream) = with_daily_cleanup();
        let image = tag(upstream, "a", "1");
        world.pull(&by_digest(upstream, "a", b"layer"), b"layer", ContentKind::Blob);
        world.pull_manifest(&image, b"manifest", ContentKind::Manifest, &[b"layer"]);
        let layer = table::entry_key(&by_digest(upstream, "a", b"layer"));
        let recorded = world.rows.get(Table::EntryUses, &layer).unwrap();
        assert!(recorded.is_some());
        world.advance(limits::LAST_USED_INTERVAL / 2);
        world.touch(&image, downloads);
        assert_eq!(world.rows.get(Table::EntryUses, &layer).unwrap(), recorded, "{downloads}");
        world.advance(DAY - limits::LAST_USED_INTERVAL / 4);
        assert_eq!(world.clean(), (0, 0), "{downloads}");
    }
}

#[test]
fn a_gateway_clock_that_is_ahead_does_not_extend_the_retention() {
    for downloads in [0, 1] {
        let (mut world, upstream) = with_daily_cleanup();
        let image = tag(upstream, "a", "1");
        world.pull(&image, b"manifest", ContentKind::Manifest);
        let future_use =
            Touch { entry: image, group: GroupId(1), downloads, downloaded_at: world.now.after(365 * DAY) };
        world.propose(Command::RecordUsage { region: RegionId::default_region(), touches: vec![future_use] }).unwrap();
        world.advance(2 * DAY);
        assert_eq!(world.clean().0, 2, "{downloads}");
    }
}

#[test]
fn a_new_image_keeps_its_old_layers() {
    let (mut world, upstream) = with_daily_cleanup();
    world.pull(&by_digest(upstream, "a", b"base"), b"base", ContentKind::Blob);
    world.advance(3 * DAY);
    // The client received the layer from elsewhere, and its use is recorded before the manifest.
    let image = tag(upstream, "a", "2");
    world.touch(&image, 1);
    world.pull_manifest(&image, b"manifest", ContentKind::Manifest, &[b"base"]);
    assert_eq!(world.clean(), (0, 0));
    assert_eq!(world.page(upstream, None, 1, 20).total, Some(3));
}

#[test]
fn the_number_of_rows_for_one_image_is_limited() {
    let (mut world, upstream) = with_daily_cleanup();
    let names: Vec<Vec<u8>> =
        (0..limits::LAST_USED_ROWS_PER_REPORT as u64 + 9).map(|n| n.to_be_bytes().to_vec()).collect();
    for content in &names {
        let key = table::content_key(upstream, &"a".parse().unwrap(), &Digest::sha256(content));
        world.rows.put(Table::ContentAccess, &key, b"").unwrap();
    }
    let names: Vec<&[u8]> = names.iter().map(Vec::as_slice).collect();
    world.pull_manifest(&tag(upstream, "a", "1"), b"manifest", ContentKind::Manifest, &names);
    // The tag has a row too.
    let rows = world.rows.scan(Table::EntryUses, &[], None, usize::MAX).unwrap();
    assert_eq!(rows.len(), limits::LAST_USED_ROWS_PER_REPORT + 1);
}

#[test]
fn a_run_uses_the_current_policy_and_ends_with_it() {
    let (mut world, upstream) = with_daily_cleanup();
    let layer = by_digest(upstream, "a", b"layer");
    world.pull(&layer, b"layer", ContentKind::Blob);
    world.advance(3 * DAY);
    let run = world.begin();
    let longer = UpdateCleanupPolicy { keep: Some(KeepDays::new(5).unwrap()), ..change() };
    world.propose(Command::UpdateCleanupPolicy(longer)).unwrap();
    assert_eq!(world.step(run).deleted_entries, 0);

    let set_enabled =
        |enabled| Command::UpdateCleanupPolicy(UpdateCleanupPolicy { enabled: Some(enabled), ..change() });
    world.propose(set_enabled(false)).unwrap();
    assert_eq!(world.policy().status(), CleanupStatus::Scheduled);
    world.propose(set_enabled(true)).unwrap();
    world.assert_refused(Command::DropUnused { group: GROUP, run, confirmed: Timestamp(u64::MAX) }, Refusal::LeaseLost);
    world.advance(DAY);
    let run = world.begin();
    world.propose(Command::DeleteCleanupPolicy(GROUP)).unwrap();
    world.propose(Command::CreateCleanupPolicy { group: GROUP, settings: enabled() }).unwrap();
    world.assert_refused(Command::DropUnused { group: GROUP, run, confirmed: Timestamp(u64::MAX) }, Refusal::LeaseLost);
}

#[test]
fn a_cleanup_covers_exactly_the_upstreams_of_its_group() {
    let (mut world, first) = with_daily_cleanup();
    let own = world.registry("1", "more");
    let foreign = world.registry("2", "other");
    let other = world.upstream(foreign, "b");
    let another = world.upstream(foreign, "e");
    let purged = world.upstream(own, "c");
    let last = world.upstream(own, "d");
    for upstream in [first, other, another, purged, last] {
        world.pull(&by_digest(upstream, "a", b"layer"), b"layer", ContentKind::Blob);
    }
    world.propose(Command::PurgeUpstream(purged)).unwrap();
    world.advance(3 * DAY);
    assert_eq!(world.clean(), (2, 10));
    let totals = [first, other, another, purged, last].map(|upstream| world.page(upstream, None, 1, 20).total);
    assert_eq!(totals, [Some(0), Some(1), Some(1), Some(0), Some(0)]);
}

#[test]
fn a_group_over_its_quota_is_cleaned_without_a_policy() {
    let mut world = group();
    let registry = world.registry("1", "other");
    let upstream = world.upstream(registry, "a");
    world.pull(&by_digest(upstream, "a", b"old"), b"old", ContentKind::Blob);
    world.advance(3 * DAY);
    world.pull(&by_digest(upstream, "a", b"new"), b"new", ContentKind::Blob);
    let entries = |world: &World| read::entry_counts(&world.rows).unwrap().0[0].1.entries;
    assert_eq!(entries(&world), 2);

    let begin = Command::BeginCleanup { group: GROUP, keep: Some(2 * DAY) };
    let stopped = world.cleanup_command(begin.clone()).run;
    world.assert_refused(begin.clone(), Refusal::Changed);
    world.advance(limits::CLEANUP_SILENCE_MAX);
    let run = world.cleanup_command(begin).run;
    world.assert_refused(
        Command::DropUnused { group: GROUP, run: stopped, confirmed: Timestamp(u64::MAX) },
        Refusal::LeaseLost,
    );
    let progress = world.step(run);
    assert_eq!((progress.deleted_entries, progress.is_complete), (1, true));
    world.propose(end(run, None)).unwrap();
    assert_eq!(entries(&world), 1);
    assert!(world.configuration().cleanup_policies.is_empty());
}
