//! Cleanup policies: one for each group, when they are due, and what their age limit evicts. Also the quota of entries.

use std::time::Duration;

use roadstead_proto::cache::entry::{ContentKind, EntryRef, Touch};
use roadstead_proto::cache::object::{EvictObjects, Evicted};
use roadstead_proto::configuration::cleanup_policy::{Cadence, CleanupPolicy, CleanupSettings, KeepDays};
use roadstead_proto::configuration::registry::{GroupId, RegionId, RegistryId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::{Command, UpdateCleanupPolicy};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::time::Timestamp;
use roadstead_state::rows::{Rows as _, RowsMut as _};
use roadstead_state::table::{CONTENT_ACCESS, TableId};

use crate::objects::{digests, eviction};
use crate::rules::change_rules;
use crate::state_fixture::{StateFixture, by_digest, tag};

const GROUP: GroupId = GroupId(1);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn enabled() -> CleanupSettings {
    CleanupSettings { enabled: true, ..CleanupSettings::default() }
}

/// A group without a policy.
fn group() -> StateFixture {
    let mut world = StateFixture::new();
    world.registry("1", "hub");
    world
}

/// A group whose policy runs every seven days.
fn with_policy() -> StateFixture {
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

/// A group with one upstream, whose cleanup runs every day and removes entries that were unused for a day.
fn with_daily_cleanup() -> (StateFixture, UpstreamId) {
    let mut world = StateFixture::new();
    let registry = world.registry("1", "hub");
    let upstream = world.upstream(registry, "a");
    let settings = CleanupSettings { keep: KeepDays::new(1).unwrap(), cadence: Cadence::new(1).unwrap(), ..enabled() };
    world.propose(Command::CreateCleanupPolicy { group: GROUP, settings }).unwrap();
    (world, upstream)
}

fn step(group: GroupId, protected: &[&str], confirmed: Timestamp) -> Command {
    let protected = protected.iter().map(|pattern| pattern.parse().unwrap()).collect();
    Command::EvictUnused { region: RegionId::default_region(), group, protected, confirmed }
}

impl StateFixture {
    pub(crate) fn policy(&self) -> CleanupPolicy {
        self.configuration().cleanup_policies.remove(0)
    }

    fn advance(&mut self, time: Duration) {
        self.now = self.now.after(time);
    }

    /// Repeats a step until it is complete. Returns the number and the size of the evicted objects.
    fn run(&mut self, step: &Command) -> (u64, u64) {
        let mut sum = (0, 0);
        loop {
            let Ok(Outcome::Evicted(Evicted { objects, bytes, is_complete })) = self.propose(step.clone()) else {
                panic!("expected an eviction");
            };
            sum = (sum.0 + objects, sum.1 + bytes);
            if is_complete {
                return sum;
            }
        }
    }

    pub(crate) fn clean(&mut self) -> (u64, u64) {
        self.run(&step(GROUP, &[], self.now))
    }

    /// Records the use of an entry; `downloads` is 0 if a client only checked it.
    fn touch(&mut self, group: GroupId, entry: &EntryRef, downloads: u64) {
        let touch = Touch { entry: entry.clone(), group, downloads, downloaded_at: self.now };
        self.propose(Command::RecordUsage { region: RegionId::default_region(), touches: vec![touch] }).unwrap();
    }
}

#[test]
fn a_group_has_at_most_one_policy() {
    let mut world = group();
    let create = |group, settings| Command::CreateCleanupPolicy { group, settings };
    let missing_group = GroupId(9);
    world.assert_refused(create(missing_group, enabled()), Refusal::NoGroup(missing_group));
    for command in
        [Command::UpdateCleanupPolicy(change()), Command::DeleteCleanupPolicy(GROUP), step(GROUP, &[], world.now)]
    {
        world.assert_refused(command, Refusal::NoCleanupPolicy(GROUP));
    }
    world.propose(create(GROUP, CleanupSettings::default())).unwrap();
    assert_eq!(world.policy().next_run_at, None);
    world.assert_refused(create(GROUP, enabled()), Refusal::HasCleanupPolicy(GROUP));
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
    assert!(!world.policy().is_due(Timestamp(u64::MAX)), "a disabled policy is never due");
    let enable = UpdateCleanupPolicy { enabled: Some(true), notify_on_success: Some(true), ..change() };
    world.propose(Command::UpdateCleanupPolicy(enable)).unwrap();
    let policy = world.policy();
    assert_eq!((policy.next_run_at, policy.settings.notify_on_success), (Some(world.now.after(DAY)), true));
}

#[test]
fn a_run_evicts_unused_images_keeps_their_tags_and_records_its_result() {
    let (mut world, upstream) = with_daily_cleanup();
    world.pull_image(upstream, "old", b"manifest 1", b"layer 1");
    let (used, _) = world.pull_image(upstream, "used", b"manifest 2", b"layer 2");
    world.advance(2 * DAY);
    world.touch(GROUP, &used, 0);

    assert_eq!(world.clean(), (2, 17));
    assert_eq!(world.live(), digests([b"manifest 2", b"layer 2"]).into_iter().collect());
    assert_eq!(world.paths(upstream, Some("old")), ["old/manifests/1.0"], "the tag still reserves its name");
    let policy = world.policy();
    let run = policy.last_run.unwrap();
    assert_eq!((run.at, run.deleted_objects, run.deleted_bytes), (world.now, 2, 17));
    assert_eq!(policy.next_run_at, Some(world.now.after(DAY)));
}

#[test]
fn nothing_is_evicted_between_two_runs_or_by_a_disabled_policy() {
    let mut world = with_policy();
    let upstream = world.upstream(RegistryId(1), "a");
    world.pull_image(upstream, "a", b"manifest", b"layer");
    world.advance(28 * DAY);
    assert_eq!(world.clean(), (0, 0));
    world.advance(6 * DAY);
    assert_eq!(world.clean(), (0, 0), "the image is too old now, but the next run is tomorrow");

    let shorter = UpdateCleanupPolicy { keep: KeepDays::new(1).ok(), ..change() };
    world.propose(Command::UpdateCleanupPolicy(shorter)).unwrap();
    assert_eq!(world.clean(), (0, 0), "a shorter limit waits for the next run too");

    let disable = UpdateCleanupPolicy { enabled: Some(false), ..change() };
    world.propose(Command::UpdateCleanupPolicy(disable)).unwrap();
    world.advance(30 * DAY);
    assert_eq!(world.clean(), (0, 0));
}

#[test]
fn a_finished_run_is_not_repeated() {
    let (mut world, upstream) = with_daily_cleanup();
    world.pull_image(upstream, "a", b"manifest", b"layer");
    world.advance(3 * DAY);
    assert_eq!(world.run(&step(GROUP, &["group 1 a"], world.now)), (0, 0));

    // A gateway restarts without the protection.
    world.propose(Command::EvictObjects(EvictObjects { forget_protected: true, ..eviction() })).unwrap();
    assert_eq!(world.clean(), (0, 0), "the next run is tomorrow");

    world.advance(DAY);
    assert_eq!(world.clean().0, 2);
}

#[test]
fn a_region_continues_a_run_that_another_region_has_finished() {
    let (mut world, upstream) = with_daily_cleanup();
    world.pull_image(upstream, "a", b"manifest", b"layer");
    world.advance(3 * DAY);

    let region = "far".parse().unwrap();
    let elsewhere = Command::EvictUnused { region, group: GROUP, protected: Vec::new(), confirmed: world.now };
    assert_eq!(world.run(&elsewhere), (0, 0));
    assert_eq!(world.clean().0, 2);
}

#[test]
fn pinned_held_and_protected_images_stay() {
    let (mut world, upstream) = with_daily_cleanup();
    for name in ["pinned", "held", "protected", "plain"] {
        world.pull_image(upstream, name, format!("{name} manifest").as_bytes(), format!("{name} layer").as_bytes());
    }
    world.advance(DAY);
    world.pull_image(upstream, "held", b"newer manifest", b"newer layer");
    let pin = format!("pin a.example/pinned:1.0 to {}", Digest::sha256(b"pinned manifest"));
    world.propose(change_rules(GROUP, &[], &[&pin, "cooldown a.example/held 30d"], &[])).unwrap();
    let mut expected = world.live();
    expected.retain(|digest| !digests([b"plain manifest", b"plain layer"]).contains(digest));
    world.advance(5 * DAY);

    world.run(&step(GROUP, &["group 1 protected"], world.now));
    assert_eq!(world.live(), expected);
}

#[test]
fn an_image_stays_until_it_exceeds_the_limit_of_every_group_that_has_used_it() {
    let (mut world, upstream) = with_daily_cleanup();
    let theirs = world.registry("2", "other");
    let theirs = world.upstream(theirs, "b");
    world.pull_image(upstream, "shared", b"manifest", b"layer");
    world.pull_image(theirs, "shared", b"manifest", b"layer");
    world.pull_image(theirs, "own", b"their manifest", b"their layer");
    world.advance(3 * DAY);
    assert_eq!(world.clean(), (0, 0), "the other group has no limit");

    let other = GroupId(2);
    let settings = CleanupSettings { keep: KeepDays::new(5).unwrap(), ..enabled() };
    world.propose(Command::CreateCleanupPolicy { group: other, settings }).unwrap();
    world.advance(7 * DAY);
    assert_eq!(world.run(&step(other, &[], world.now)).0, 4);
}

#[test]
fn the_only_copy_of_an_image_stays_while_clients_of_another_region_use_it() {
    let (mut world, upstream) = with_daily_cleanup();
    let (image, _) = world.pull_image(upstream, "a", b"manifest", b"layer");
    world.advance(3 * DAY);
    let check = Touch { entry: image, group: GROUP, downloads: 0, downloaded_at: world.now };
    world.propose(Command::RecordUsage { region: "far".parse().unwrap(), touches: vec![check] }).unwrap();
    assert_eq!(world.clean(), (0, 0));
    world.advance(3 * DAY);
    assert_eq!(world.clean().0, 2);
}

#[test]
fn a_deleted_group_keeps_no_image() {
    let (mut world, upstream) = with_daily_cleanup();
    let (image, _) = world.pull_image(upstream, "a", b"manifest", b"layer");
    let Ok(Outcome::GroupCreated(other)) = world.propose(Command::CreateGroup("other".parse().unwrap())) else {
        panic!("expected a group");
    };
    world.touch(other, &image, 1);
    world.propose(Command::DeleteGroup(other)).unwrap();
    world.advance(3 * DAY);
    assert_eq!(world.clean().0, 2);
}

#[test]
fn an_image_passes_to_its_other_users_when_the_upstream_that_first_had_it_is_deleted() {
    let (mut world, upstream) = with_daily_cleanup();
    let theirs = world.registry("2", "other");
    let theirs = world.upstream(theirs, "b");
    world.pull_image(theirs, "shared", b"manifest", b"layer");
    world.pull_image(upstream, "shared", b"manifest", b"layer");
    world.propose(Command::DeleteUpstream(theirs)).unwrap();
    world.propose(Command::DropInvalidated).unwrap();
    world.advance(3 * DAY);
    assert_eq!(world.clean().0, 2);
}

#[test]
fn an_image_that_passed_to_a_group_is_evicted_after_that_group_was_deleted() {
    let (mut world, upstream) = with_daily_cleanup();
    let (image, _) = world.pull_image(upstream, "a", b"manifest", b"layer");
    let Ok(Outcome::GroupCreated(other)) = world.propose(Command::CreateGroup("other".parse().unwrap())) else {
        panic!("expected a group");
    };
    world.touch(other, &image, 1);
    world.advance(3 * DAY);
    assert_eq!(world.clean().0, 0, "the other group has no limit");
    world.propose(Command::DeleteGroup(other)).unwrap();
    world.advance(DAY);
    assert_eq!(world.clean().0, 2);
}

#[test]
fn a_use_in_another_region_counts_for_the_limit_of_the_group_that_made_it() {
    let (mut world, upstream) = with_daily_cleanup();
    let (image, _) = world.pull_image(upstream, "a", b"manifest", b"layer");
    world.registry("2", "other");
    let other = GroupId(2);
    let settings = CleanupSettings { keep: KeepDays::new(30).unwrap(), ..enabled() };
    world.propose(Command::CreateCleanupPolicy { group: other, settings }).unwrap();
    world.advance(30 * DAY);
    let check = Touch { entry: image, group: other, downloads: 0, downloaded_at: world.now };
    world.propose(Command::RecordUsage { region: "far".parse().unwrap(), touches: vec![check] }).unwrap();
    world.advance(10 * DAY);
    assert_eq!(world.clean(), (0, 0));
    assert_eq!(world.run(&step(other, &[], world.now)), (0, 0));
    world.advance(28 * DAY);
    assert_eq!(world.run(&step(other, &[], world.now)).0, 2);
}

#[test]
fn a_step_is_bounded_and_any_gateway_can_continue() {
    let (mut world, upstream) = with_daily_cleanup();
    for number in 0..1500_u64 {
        world.pull(&by_digest(upstream, "a", &number.to_be_bytes()), &number.to_be_bytes(), ContentKind::Blob);
    }
    world.advance(3 * DAY);
    world.propose(step(GROUP, &[], world.now)).unwrap();
    assert!((1..1500).contains(&world.live().len()));
    world.advance(DAY / 2);
    world.clean();
    assert_eq!(world.policy().last_run.unwrap().deleted_objects, 1500);
}

#[test]
fn the_age_counts_only_up_to_the_confirmed_time() {
    let (mut world, upstream) = with_daily_cleanup();
    world.advance(2 * DAY);
    world.pull_image(upstream, "a", b"manifest", b"layer");
    let confirmed = world.now;
    world.advance(365 * DAY);
    assert_eq!(world.run(&step(GROUP, &[], confirmed)), (0, 0));
    assert_eq!(world.policy().next_run_at, Some(confirmed.after(DAY)));
}

#[test]
fn the_content_of_an_image_in_use_is_kept() {
    for downloads in [0, 1] {
        let (mut world, upstream) = with_daily_cleanup();
        let image = tag(upstream, "a", "1");
        let manifest = by_digest(upstream, "a", b"manifest");
        world.pull(&by_digest(upstream, "a", b"layer"), b"layer", ContentKind::Blob);
        world.pull(&by_digest(upstream, "a", b"other"), b"other", ContentKind::Blob);
        world.pull_manifest(&manifest, b"manifest", ContentKind::Manifest, &[b"layer", b"never pulled"]);
        world.pull_manifest(&image, b"index", ContentKind::Manifest, &[b"manifest", b"of another platform"]);

        // Clients have everything below the tag, and only request the digest of the tag.
        for _ in 0..20 {
            world.advance(DAY / 7);
            world.touch(GROUP, &image, downloads);
        }
        assert_eq!(world.clean(), (1, 5), "only the layer that no image names, {downloads}");

        world.advance(DAY);
        assert_eq!(world.clean(), (0, 0), "{downloads}");
        world.advance(DAY);
        assert_eq!(world.clean().0, 3, "{downloads}");
    }
}

/// A use is recorded only once an hour.
#[test]
fn a_recorded_use_counts_until_the_next_one_is_recorded() {
    let (mut world, upstream) = with_daily_cleanup();
    let (image, _) = world.pull_image(upstream, "a", b"manifest", b"layer");
    world.advance(limits::LAST_USED_INTERVAL / 2);
    world.touch(GROUP, &image, 1);
    world.advance(DAY - limits::LAST_USED_INTERVAL / 4);
    assert_eq!(world.clean(), (0, 0));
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
        assert_eq!(world.clean().0, 1, "{downloads}");
    }
}

#[test]
fn a_new_image_keeps_its_old_layers() {
    let (mut world, upstream) = with_daily_cleanup();
    world.pull(&by_digest(upstream, "a", b"base"), b"base", ContentKind::Blob);
    world.advance(3 * DAY);
    // The client received the layer from elsewhere, and its use is recorded before the manifest.
    let image = tag(upstream, "a", "2");
    world.touch(GROUP, &image, 1);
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
        let key = CONTENT_ACCESS.key_bytes((upstream, tag(upstream, "a", "1").repository, Digest::sha256(content)));
        world.rows.put(TableId::ContentAccess, &key, b"").unwrap();
    }
    let names: Vec<&[u8]> = names.iter().map(Vec::as_slice).collect();
    world.pull_manifest(&tag(upstream, "a", "1"), b"manifest", ContentKind::Manifest, &names);
    // The tag has a row too.
    let rows = world.rows.scan(TableId::EntryUses, &[], None, usize::MAX).unwrap();
    assert_eq!(rows.len(), limits::LAST_USED_ROWS_PER_REPORT + 1);
}

#[test]
fn the_quota_removes_unused_entries_in_bounded_steps_with_all_their_rows() {
    let mut world = group();
    let upstream = world.upstream(RegistryId(1), "a");
    world.pull_image(upstream, "a", b"manifest", b"layer");
    for number in 0..limits::REMOVAL_STEP as u64 {
        world.pull(&by_digest(upstream, "a", &number.to_be_bytes()), &number.to_be_bytes(), ContentKind::Blob);
    }
    world.advance(3 * DAY);
    world.pull(&by_digest(upstream, "a", b"new"), b"new", ContentKind::Blob);

    let unused_since = world.now.before(DAY);
    let mut drop_after =
        |after| match world.propose(Command::DropUnused { group: GROUP, upstream, unused_since, after }) {
            Ok(Outcome::UnusedDropped { next }) => next,
            other => panic!("{other:?}"),
        };
    let steps = std::iter::successors(drop_after(None), |after| drop_after(Some(after.clone()))).count();
    assert!(steps >= 1, "the first step does not finish");
    let rows = |table| world.rows.scan(table, &[], None, usize::MAX).unwrap().len();
    assert_eq!([TableId::Children, TableId::Tags, TableId::ContentAccess, TableId::Indexed].map(rows), [0, 0, 1, 1]);
}
