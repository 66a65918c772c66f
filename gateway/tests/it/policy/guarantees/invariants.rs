//! The guarantees, stated over what the [`Ledger`] held before a response.
//!
//! - Guarantee 1: A recalled manifest is not served until its recall is undone. While its repository is held, a tag
//!   serves only images that it has served before. Afterwards, it serves an image that waited only if the upstream has
//!   had it under that tag since.
//! - Guarantee 2: A manifest that a team has in use is not refused to that team.
//! - Guarantee 3: A protected tag keeps serving, and goes back to an older image only after a recall.
//! - Guarantee 4: Whatever a tag resolves to can be fetched by digest, with its platforms, at the other gateway.
//! - Guarantee 5: Nothing unchecked or held is served, even in an outage. A gateway that has the facts in memory keeps
//!   serving, and repositories without rules are unaffected.
//! - Guarantee 6: `explain` predicts the pull that follows it.

use roadstead_proto::time::Timestamp;
use serde_json::Value;

use super::ledger::{COOLDOWN, Check, Hold, Ledger, Publication, Repository, Team, Usage};

/// Every history puts each guarantee at stake at least this often.
const EXERCISED_MIN: usize = 20;

/// A request for a manifest, and its response.
#[derive(Debug)]
pub(super) struct Pull {
    pub(super) team: Team,
    pub(super) repository: Repository,
    pub(super) reference: String,
    pub(super) at: Timestamp,
    pub(super) status: u16,
    /// The digest of the body, if the status is 200.
    pub(super) served: Option<String>,
}

impl Pull {
    pub(super) fn usage(&self, digest: &str) -> Usage {
        Usage { team: self.team, repository: self.repository, digest: digest.to_owned() }
    }
}

#[track_caller]
fn check(ledger: &Ledger, guarantee: u8, holds: bool, violation: &str) {
    assert!(
        holds,
        "guarantee {guarantee} is broken with seed {}: {violation}. The steps were:\n{}",
        ledger.seed,
        ledger.steps.join("\n")
    );
}

/// Like [`check`], for a situation that really puts the guarantee at stake.
#[track_caller]
fn exercise(ledger: &mut Ledger, guarantee: u8, holds: bool, violation: &str) {
    *ledger.exercised.entry(guarantee).or_default() += 1;
    check(ledger, guarantee, holds, violation);
}

/// Guarantee 1.
pub(super) fn a_recall_is_permanent(ledger: &mut Ledger, pull: &Pull) {
    if ledger.is_recalled(pull.served.as_ref().unwrap_or(&pull.reference)) {
        exercise(ledger, 1, pull.served.is_none(), "a recalled manifest was served");
    }
}

/// Guarantee 1, for a held repository: no push, further recall or passage of time gives a tag another image.
pub(super) fn a_hold_admits_no_new_image(ledger: &Ledger, pull: &Pull) {
    let is_broken = holds_against(ledger, pull).any(|hold| hold.is_open);
    check(ledger, 1, !is_broken, "a tag served an image that it had not served when the hold began");
}

/// Guarantee 1, for a repository whose hold has ended.
pub(super) fn an_image_that_waited_needs_confirmation(ledger: &Ledger, pull: &Pull) {
    let is_broken = holds_against(ledger, pull).any(|hold| !hold.is_open);
    check(ledger, 1, !is_broken, "a tag served an image that waited, and that the upstream has not had there since");
}

/// The holds that keep the served image from the requested tag. They do not affect requests by digest.
fn holds_against<'a>(ledger: &'a Ledger, pull: &'a Pull) -> impl Iterator<Item = &'a Hold> {
    let by_tag = pull.served.as_ref().filter(|served| **served != pull.reference);
    let of_repository = ledger.holds.iter().filter(|hold| hold.repository == pull.repository);
    of_repository
        .filter(move |hold| by_tag.is_some_and(|served| hold.keeps_waiting(pull.team, &pull.reference, served)))
}

/// Guarantee 2. Only requests by digest can match a usage.
pub(super) fn what_worked_keeps_working(ledger: &mut Ledger, pull: &Pull) {
    if ledger.is_in_use(&pull.usage(&pull.reference), pull.at) && !ledger.is_recalled(&pull.reference) {
        exercise(ledger, 2, pull.status != 403, "a manifest that the team has in use was refused");
    }
}

/// Guarantee 3, for a tag whose `last_acceptable` image was cached before the pull.
pub(super) fn a_protected_tag_keeps_serving(ledger: &mut Ledger, pull: &Pull, last_acceptable: &str) {
    let violation = format!("the tag was not served, although {} is cached", ledger.label(last_acceptable));
    exercise(ledger, 3, pull.served.is_some(), &violation);
}

/// Guarantee 3.
pub(super) fn a_protected_tag_never_goes_back(ledger: &Ledger, pull: &Pull, last_acceptable: &str) {
    let Some(served) = &pull.served else { return };
    let violation = format!("the tag went back from {} to {}", ledger.label(last_acceptable), ledger.label(served));
    check(ledger, 3, ledger.position(served) >= ledger.position(last_acceptable), &violation);
}

/// Guarantee 3, for an image that a tag serves in place of its current one.
pub(super) fn eviction_spares_a_fallback(ledger: &mut Ledger, fallback: &str, is_cached: bool) {
    let violation = format!("{} was evicted while its tag was serving it", ledger.label(fallback));
    exercise(ledger, 3, is_cached, &violation);
}

/// Guarantee 4, for a request by digest that follows a tag to which another gateway has responded.
pub(super) fn a_pull_completes(ledger: &mut Ledger, pull: &Pull) {
    let holds = pull.served.as_ref() == Some(&pull.reference);
    exercise(ledger, 4, holds, "a manifest that the tag led to could not be fetched at the other gateway");
}

/// Guarantee 5. It is checked for every response, because an outage must not change what may be served.
pub(super) fn nothing_unchecked_or_held_is_served(ledger: &Ledger, pull: &Pull) {
    let Some(served) = &pull.served else { return };
    if pull.repository == Repository::Free {
        return;
    }

    let in_repository = || ledger.publications.iter().filter(|image| image.repository == pull.repository);
    let covering: Vec<&Publication> =
        in_repository().filter(|image| image.manifests().any(|manifest| manifest == served)).collect();
    check(ledger, 5, !covering.is_empty(), "an unusable manifest was served");
    check(ledger, 5, !ledger.withdrawn.contains(served), "an image that was deleted during its cooldown was served");

    for required in pull.repository.required_checks(pull.team) {
        let has_passed = match required {
            Check::Signed => covering.iter().any(|image| ledger.result(&image.digest, *required) == Some(true)),
            Check::Scanned => ledger.result(served, *required) == Some(true),
        };
        check(ledger, 5, has_passed, &format!("a manifest was served without the check `{}`", required.name()));
    }

    // A default cooldown holds neither a request by digest nor the first image of a tag.
    let is_first = in_repository().next().is_some_and(|first| first.digest == *served);
    let is_exempt = pull.repository != Repository::Db && (pull.reference == *served || is_first);
    let is_old_enough = covering.iter().any(|image| pull.at.since(image.pushed_at) >= COOLDOWN);
    check(ledger, 5, is_exempt || is_old_enough, "a manifest was served during its cooldown");
}

/// Guarantee 5, for a request by digest that was refused before a `require` rule was added or widened.
pub(super) fn a_wider_rule_admits_nothing(ledger: &mut Ledger, pull: &Pull) {
    exercise(ledger, 5, pull.status == 403, "a blocked digest was no longer refused under a wider rule");
}

/// Guarantee 5, for a protected tag at a gateway that has no facts about it.
pub(super) fn missing_facts_are_reported(ledger: &mut Ledger, pull: &Pull) {
    exercise(ledger, 5, matches!(pull.status, 200 | 503), "a tag got neither an image nor 503 in an outage");
}

/// Guarantee 5, for a request that the gateway has served just before the outage, or that no rule applies to.
pub(super) fn an_outage_changes_nothing(ledger: &mut Ledger, pull: &Pull, expected: &str) {
    let violation = format!("{} was no longer served in an outage", ledger.label(expected));
    exercise(ledger, 5, pull.served.as_deref() == Some(expected), &violation);
}

/// Guarantee 6. `predicted` is `None` if the explanation says that the pull is refused.
pub(super) fn a_preview_matches_the_pull(ledger: &mut Ledger, pull: &Pull, predicted: Option<&str>) {
    let holds = if predicted.is_some() { pull.served.as_deref() == predicted } else { pull.status == 403 };
    exercise(ledger, 6, holds, "the pull did not get what `explain` had predicted");
}

/// Guarantee 6. `listed` is the row of the held images that has the tag's `newest` digest, if there is one.
pub(super) fn the_list_matches_the_pull(ledger: &mut Ledger, pull: &Pull, newest: &str, listed: Option<&Value>) {
    let holds = match listed {
        Some(row) => row["served"].as_str() == pull.served.as_deref() && row["served"] != newest,
        None => pull.served.as_deref() == Some(newest),
    };
    exercise(ledger, 6, holds, &format!("the list of held images has {listed:?} for {}", ledger.label(newest)));
}

/// Guarantee 6, for a notice that a new image is held.
pub(super) fn the_notice_matches_the_pull(ledger: &mut Ledger, pull: &Pull, notice: &Value) {
    exercise(ledger, 6, notice["digest"].as_str() == pull.served.as_deref(), &format!("the notice was {notice}"));
}

/// Guards against a history that passes because nothing was served.
pub(super) fn all_were_exercised(ledger: &Ledger) {
    for guarantee in 1..=6 {
        let count = ledger.exercised.get(&guarantee).copied().unwrap_or_default();
        check(ledger, guarantee, count >= EXERCISED_MIN, &format!("it was exercised only {count} times"));
    }
}
