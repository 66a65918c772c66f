use std::sync::Arc;

use super::*;
use crate::configuration::decision::DecisionKind;
use crate::configuration::registry::{Group, GroupId};
use crate::day::Day;
use crate::image::full_name::FullName;
use crate::image::tag_history::TagHistory;
use crate::policy::{ClientRules, ManifestKind, ManifestTraits, Policies, StoredDigest};
use crate::records::facts::{DigestFacts, Pass};

#[path = "company_tests.rs"]
mod company;

const TODAY: Day = Day(20_818);
const SHOP: &str = "job:shop/web/cart";
const SIGNED: &str = "require ** passes signed";
const SCANNED: &str = "require a.io/* passes scanned";
const COOLDOWN: &str = "cooldown ** 3d";
const STRICT: &str = "cooldown ** 3d strict";

/// The rules for a job of the team `shop` in the registry `ci`.
fn client_rules(texts: &[&str]) -> ClientRules {
    with_decisions(texts, Vec::new(), Vec::new())
}

fn with_decisions(texts: &[&str], decisions: Vec<DigestDecision>, holds: Vec<Hold>) -> ClientRules {
    let policy = Policies::new(&[Group::with_rules(1, texts)], decisions, holds, []).of(GroupId(1));
    policy.for_client("ci", || SHOP.to_owned().into(), TODAY.start())
}

/// The rules for an image. `texts` may also have decisions on the digests of [`seen`], such as `recalled 2` or
/// `3 days ago: released 4`, holds such as `held from 9` and `held from 9 to 5` days ago, and the facts that [`Known`] reads.
fn rules_of(texts: &[&str], name: &str) -> ImageRules {
    let (rules, decisions, holds) = parsed(texts);
    with_decisions(&rules, decisions, holds).of_image(&FullName::from_stored(name))
}

fn parsed<'t>(texts: &[&'t str]) -> (Vec<&'t str>, Vec<DigestDecision>, Vec<Hold>) {
    let release = |digest, at| DigestDecision {
        name: Some(FullName::from_stored("a.io/b")),
        at,
        ..DigestDecision::new(DecisionKind::Released, digest)
    };

    let mut decisions = Vec::new();
    let mut holds = Vec::new();
    let mut rules = Vec::new();
    for text in texts {
        match statement(text) {
            _ if let Some(period) = text.strip_prefix("held from ") => holds.push(hold(period)),
            Some(("recalled", digest)) => decisions.push(recalled_today(digest)),
            Some(("released", digest)) => decisions.push(release(digest, Timestamp(0))),
            Some((words, digest)) if let Some(days) = words.strip_suffix(" days ago: released") => {
                decisions.push(release(digest, days_ago(days)));
            }
            Some(_) => {}
            None => rules.push(*text),
        }
    }
    (rules, decisions, holds)
}

fn days_ago(days: &str) -> Timestamp {
    TODAY.before(days.parse().unwrap()).start()
}

/// A hold for a period such as `9` or `9 to 5`.
fn hold(period: &str) -> Hold {
    let (since, end) = period.split_once(" to ").map_or((period, None), |(since, end)| (since, Some(end)));
    Hold {
        name: FullName::from_stored("a.io/b"),
        group: None,
        only_in: None,
        recalls: Vec::new(),
        since: days_ago(since),
        ended_at: end.map(days_ago),
        former_pins: Vec::new(),
    }
}

fn recalled_today(digest: Digest) -> DigestDecision {
    DigestDecision { at: TODAY.start(), ..DigestDecision::new(DecisionKind::Recalled, digest) }
}

/// Splits a text such as `signed 2` into its words and the digest that appeared so many days ago.
fn statement(text: &str) -> Option<(&str, Digest)> {
    let (words, days) = text.rsplit_once(' ')?;
    Some((words, seen(days.parse().ok()?).digest))
}

/// Evidence from statements about the digests of [`seen`]: `signed 2`, `3 days ago: signed 4`, `scanned 2`, `deleted 2`, `evicted 2`, `attachment 2`,
/// `tag edge 2`, `resolved edge 2`, `unread 2`, `truncated 2`, `unserved 2`, `scanned per platform 9`, `statements 2`, and `9 lists 2`.
struct Known<'t> {
    texts: &'t [&'t str],
    history: Vec<SeenDigest>,
}

impl<'t> Known<'t> {
    fn new(texts: &'t [&'t str], history: &[u32]) -> Self {
        Self { texts, history: history.iter().copied().map(seen).collect() }
    }

    fn about(&self, digest: Digest) -> impl Iterator<Item = &'t str> {
        let statements = self.texts.iter().filter_map(|text| statement(text));
        statements.filter(move |(_, subject)| *subject == digest).map(|(words, _)| words)
    }

    fn says(&self, words: &str, digest: Digest) -> bool {
        self.about(digest).any(|said| said == words)
    }

    fn facts_of(&self, digest: Digest) -> DigestFacts {
        let all = || (0..100).map(seen);
        let pass = |words: &str| {
            let (since, check) =
                words.split_once(" days ago: ").map_or((Timestamp(0), words), |(days, check)| (days_ago(days), check));
            let (check, is_per_platform) =
                check.strip_suffix(" per platform").map_or((check, false), |name| (name, true));
            ["signed", "scanned", "default/signed"].contains(&check).then(|| Pass {
                since,
                is_per_platform,
                ..check.parse().unwrap()
            })
        };
        DigestFacts {
            first_seen_at: all().find(|seen| seen.digest == digest).map(|seen| seen.first_seen_at),
            passed: self.about(digest).filter_map(pass).collect(),
            tags: self.about(digest).filter_map(|words| words.strip_prefix("tag ")).map(tag).collect(),
            platforms: all().map(|seen| seen.digest).filter(|listed| self.indexes(*listed).contains(&digest)).collect(),
            indexes: self.indexes(digest),
            served_tags: if self.says("unserved", digest) { Vec::new() } else { vec![tag("1")] },
            ..DigestFacts::unseen(digest)
        }
    }
}

impl<'a> Evidence<'a> for Known<'_> {
    fn history(&self) -> &[SeenDigest] {
        &self.history
    }

    fn has_whole_history(&self) -> bool {
        !self.texts.contains(&"partial 0")
    }

    fn facts(&self, digest: Digest) -> Result<Arc<DigestFacts>, Lookup> {
        if self.says("unread", digest) { Err(Lookup::Facts(digest)) } else { Ok(Arc::new(self.facts_of(digest))) }
    }

    fn manifest(&self, digest: Digest) -> Result<Arc<ManifestTraits>, Lookup> {
        let kinds = [("attachment", ManifestKind::Attachment), ("statements", ManifestKind::Statements)];
        let kind = kinds.into_iter().find(|(words, _)| self.says(words, digest)).unwrap_or_default().1;
        let platforms = self.facts_of(digest).platforms;
        let is_index = |listed: &Digest| !self.facts_of(*listed).platforms.is_empty();
        let inner_indexes = platforms.iter().copied().filter(is_index).collect();
        let is_truncated = self.says("truncated", digest);
        Ok(Arc::new(ManifestTraits { kind, platforms, inner_indexes, is_truncated, alias: None }))
    }

    fn indexes(&self, digest: Digest) -> Vec<Digest> {
        self.about(digest).filter_map(|words| Some(seen(words.strip_suffix(" lists")?.parse().ok()?).digest)).collect()
    }

    fn tag(&self, digest: Digest) -> Option<Tag> {
        self.about(digest).find_map(|words| words.strip_prefix("resolved ")).map(tag)
    }

    fn is_confirmed(&self, digest: Digest) -> Result<bool, Lookup> {
        Ok(!self.says("deleted", digest))
    }

    fn predecessor(&self) -> Result<Option<&'a ImageRules>, Lookup> {
        Ok(None)
    }

    fn is_unavailable(&self, _: Digest) -> bool {
        false
    }

    fn is_preview(&self) -> bool {
        self.texts.contains(&"preview 0")
    }
}

/// A decision in words. A digest is named by its age in days.
fn outcome(decision: &Decision<'_>) -> String {
    match decision {
        Decision::Serve(admitted, basis) => {
            let days = (0..100).find(|days| seen(*days).digest == admitted.digest()).unwrap();
            format!("{days}{}", if matches!(basis, Basis::FirstImage { .. }) { " young" } else { "" })
        }
        Decision::Refuse(Obstacle::Held { until, .. }) => format!("held {}d", Day::of(*until).0 - TODAY.0),
        Decision::Refuse(Obstacle::Unchecked { check, .. }) => format!("not {check}"),
        Decision::Refuse(Obstacle::Recalled(_)) => "recalled".to_owned(),
        Decision::Refuse(Obstacle::NoAllowedTag(_)) => "no allowed tag".to_owned(),
        Decision::Refuse(Obstacle::Unaccepted { .. }) => "unaccepted".to_owned(),
        Decision::Refuse(Obstacle::Unconfirmed(_) | Obstacle::UnconfirmedSinceHold) => "unconfirmed".to_owned(),
        Decision::Refuse(Obstacle::Unavailable) | Decision::Need(_) => "unknown".to_owned(),
    }
}

fn tag(text: &str) -> Tag {
    text.parse().unwrap()
}

/// The digest that appeared so many days ago.
fn seen(days: u32) -> SeenDigest {
    SeenDigest::new(Digest::sha256(&days.to_be_bytes()), TODAY.before(days).start())
}

#[test]
fn the_most_specific_rule_in_force_decides_and_a_later_one_warns() {
    assert_eq!(TODAY.to_string(), "2026-12-31");

    for (texts, decides, warns) in [
        (&["allow a.io/other"][..], None, None),
        (&["deny b.io/b"], None, None),
        (&["deny **/b"], Some(1), None),
        (&["deny a.io/b for shop"], Some(1), None),
        (&["deny a.io/b for shop/web/**"], Some(1), None),
        (&["deny a.io/b for data, shop/web"], Some(1), None),
        (&["deny a.io/b for data, shop/we"], None, None),
        (&["deny a.io/b", "allow a.io/b for shop"], None, None),
        (&["deny a.io/b", "allow a.io/* for shop"], Some(1), None),
        (&["replace a.io/b with a.io/c", "deny a.io/b"], Some(2), None),
        (&["deny a.io/**", "replace a.io/b:1 with a.io/c"], Some(2), None),
        (&["deny a.io/b until 2026-12-31"], None, None),
        (&["deny a.io/b", "replace a.io/b with a.io/c from 2026-12-31"], Some(2), None),
        (&["deny a.io/b from 2027-01-01"], None, Some(1)),
        (&["deny a.io/b from 2027-01-01", "allow a.io/b:1"], None, None),
        (
            &["deny a.io/b from 2027-02-01", "replace a.io/b with a.io/c from 2027-01-01", "warn a.io/b:1"],
            None,
            Some(2),
        ),
        (&["warn a.io/b:1", "deny a.io/**"], Some(2), None),
        (&["warn a.io/b", "allow a.io/**"], None, Some(1)),
        (&["warn a.io/b", "allow a.io/b for shop"], None, None),
        (&["cooldown ** 3d from 2027-01-01"], None, Some(1)),
    ] {
        let rules = rules_of(texts, "a.io/b");
        let warning = rules.warning(Some(&tag("1"))).map(|(rule, _)| rule.number);
        assert_eq!(
            (rules.denying_or_replacing(Some(&tag("1"))).map(|rule| rule.number), warning),
            (decides, warns),
            "{texts:?}"
        );
    }
}

#[test]
fn a_rule_for_one_registry_ranks_below_images_and_teams_and_above_dates() {
    for (texts, is_denied) in [
        (&["deny a.io/b in ci"][..], true),
        (&["deny a.io/b in other"], false),
        (&["deny a.io/b", "allow a.io/b in ci"], false),
        (&["deny a.io/b", "allow a.io/b in other"], true),
        (&["deny a.io/b", "allow a.io/* in ci"], true),
        (&["deny a.io/b for shop", "allow a.io/b in ci"], true),
        (&["deny a.io/b until 2027-06-01", "allow a.io/b in ci"], false),
    ] {
        assert_eq!(rules_of(texts, "a.io/b").denial(Some(&tag("1"))).is_some(), is_denied, "{texts:?}");
    }
}

#[test]
fn a_digest_is_not_replaced_and_neither_is_a_replacement() {
    let all = client_rules(&["replace a.io/** with b.io/c/**", "replace b.io/c/** with a.io/**", "deny b.io/c/x/y:2"]);
    let rules = all.of_image(&FullName::from_stored("a.io/x/y"));
    assert_eq!(rules.denying_or_replacing(None), None);
    let rule = rules.denying_or_replacing(Some(&tag("1"))).unwrap();
    let name = rules.replacement(rule).unwrap();
    assert_eq!(name, "b.io/c/x/y");
    let of_target = all.after_replacement(rule).of_image(&FullName::from_stored(name));
    assert_eq!(
        ["1", "2"].map(|text| of_target.denying_or_replacing(Some(&tag(text))).map(|rule| rule.number)),
        [None, Some(3)]
    );
}

#[test]
fn a_tag_gets_its_pin_or_the_newest_digest_without_an_obstacle() {
    let pin = format!("pin a.io/b:1 to {}", seen(1).digest);

    for (texts, history, expected) in [
        (&["cooldown a.io/b:2 3d"][..], &[1, 5][..], "1"),
        (&[COOLDOWN], &[1, 2, 3, 4], "3"),
        (&[COOLDOWN], &[9, 4], "9"),
        (&[COOLDOWN], &[0, 2, 1], "2 young"),
        (&[COOLDOWN], &[2], "2 young"),
        (&[COOLDOWN, "partial 0"], &[0], "unknown"),
        (&[COOLDOWN, "deleted 4"], &[1, 4, 5], "5"),
        (&[COOLDOWN, "deleted 4", "released 4"], &[4, 5], "4"),
        (&[COOLDOWN, "deleted 5"], &[5], "5"),
        (&[STRICT, "deleted 5"], &[5], "unconfirmed"),
        (&[STRICT], &[1, 2], "held 1d"),
        (&["recalled 1"], &[0, 1], "0"),
        (&["recalled 0", "recalled 50", "1 lists 50"], &[0, 1, 2], "2"),
        (&["recalled 0"], &[0], "recalled"),
        (&["recalled 1", &pin], &[0, 1], "0"),
        (&["recalled 50", "1 lists 50", &pin], &[0, 1], "0"),
        (&[COOLDOWN, "recalled 4"], &[1, 4, 5], "5"),
        (&[COOLDOWN, "recalled 5"], &[1, 5], "held 2d"),
        (&[COOLDOWN, "released 1", "recalled 1"], &[1, 5], "5"),
        (&[COOLDOWN, "cooldown a.io/b 0s"], &[0, 5], "0"),
        (&[COOLDOWN, "released 2"], &[1, 2, 5], "2"),
        (&[STRICT, &pin], &[], "1"),
        (&[SIGNED, "signed 0"], &[0, 1], "0"),
        (&[SIGNED, "signed 2"], &[0, 1, 2], "2"),
        (&[SIGNED, "unread 0", "signed 1"], &[0, 1], "unknown"),
        (&[SIGNED], &[0, 1], "not signed"),
        (&[SIGNED, "attachment 0"], &[0], "not signed"),
        (&[SIGNED, "released 1"], &[0, 1], "1"),
        (&[SIGNED, &pin], &[0, 1], "1"),
        (&[SIGNED, "signed 0", "recalled 0", "signed 1"], &[0, 1], "1"),
        (&[SIGNED, SCANNED, "signed 0"], &[0], "not scanned"),
        (&[SIGNED, "exempt a.io/b from checks"], &[0], "0"),
        (&[SIGNED, "allow a.io/b"], &[0], "not signed"),
        (&["require ** passes signed from 2027-01-01"], &[0], "0"),
        (&[SIGNED, COOLDOWN, "signed 1", "signed 5"], &[1, 4, 5], "5"),
        (&[&format!("{pin} until 2026-12-31")], &[0, 1], "0"),
    ] {
        let rules = rules_of(texts, "a.io/b");
        let decision = rules.decide(&Reference::Tag(tag("1")), &Known::new(texts, history));
        assert_eq!(outcome(&decision), expected, "{texts:?} {history:?}");
    }
}

#[test]
fn a_digest_is_served_if_it_or_its_indexes_meet_each_requirement() {
    let pin = format!("pin a.io/b:1 to {}", seen(1).digest);

    for (texts, expected) in [
        (&[COOLDOWN, "tag 1 0"][..], "0"),
        (&[STRICT], "held 3d"),
        (&[STRICT, "1 lists 0", "2 lists 0"], "held 1d"),
        (&[STRICT, "1 lists 0", "3 lists 0"], "0"),
        (&[STRICT, "3 lists 0", "deleted 3"], "unconfirmed"),
        (&[STRICT, "1 lists 0", "released 1"], "0"),
        (&[STRICT, "1 lists 0", &pin], "0"),
        (&[STRICT, "cooldown a.io/b:edge 3d", "1 lists 0", "tag edge 1"], "0"),
        (&["cooldown a.io/b:1 3d strict", "require a.io/b:1 passes signed", "tag 1 0"], "0"),
        (&[SIGNED], "not signed"),
        (&[SIGNED, "unread 0"], "unknown"),
        (&[SIGNED, "attachment 0"], "0"),
        (&[SIGNED, "attachment 0", "recalled 0"], "recalled"),
        (&[SIGNED, "signed 0", "1 lists 0"], "0"),
        (&[SIGNED, "signed 2", "2 lists 1", "1 lists 0", "unread 0"], "0"),
        (&[SIGNED, "signed 1", "1 lists 0", "recalled 1"], "not signed"),
        (&[SIGNED, "attachment 1", "1 lists 0"], "not signed"),
        (&[SIGNED, SCANNED, "signed 1", "1 lists 0", "scanned 0"], "0"),
        (&[SIGNED, "exempt a.io/b:edge from checks", "tag edge 0"], "0"),
        (&[SIGNED, STRICT, "signed 1", "1 lists 0"], "held 2d"),
        (&["recalled 50", "0 lists 50"], "recalled"),
    ] {
        let rules = rules_of(texts, "a.io/b");
        let decision = rules.decide(&Reference::Digest(seen(0).digest), &Known::new(texts, &[]));
        assert_eq!(outcome(&decision), expected, "{texts:?}");
    }
}

#[test]
fn the_digests_that_any_team_may_get_are_selectable() {
    let for_data = "require ** passes scanned for data from 2027-02-01";

    for (texts, history, expected) in [
        (&["recalled 0"][..], &[0, 1, 2][..], &[1][..]),
        (&["recalled 50", "0 lists 50"], &[0, 1, 2], &[1]),
        (&["recalled 0", "evicted 1"], &[0, 1, 2, 3], &[1, 2]),
        (&[COOLDOWN], &[1, 2, 4, 5, 6], &[1, 4, 6]),
        (&[SIGNED, "signed 2", "signed 3"], &[0, 1, 2, 3], &[0, 2]),
        (
            &[SIGNED, for_data, "signed 0", "signed 1", "scanned 2", "signed 3", "scanned 3"],
            &[0, 1, 2, 3, 4],
            &[0, 2, 3],
        ),
    ] {
        let known = Known::new(texts, history);
        let (own, recalls, _) = parsed(texts);
        let rules = Policies::new(&[Group::with_rules(1, &own)], recalls, Vec::new(), [])
            .of(GroupId(1))
            .for_all_clients(TODAY.start())
            .of_image(&FullName::from_stored("a.io/b"));

        let stored = |digest| {
            Ok::<_, ()>(StoredDigest { facts: known.facts_of(digest), is_cached: !known.says("evicted", digest) })
        };
        let selectable = rules.selectable(&tag("1"), &known.history, stored);
        assert_eq!(selectable, Ok(expected.iter().map(|days| seen(*days).digest).collect()), "{texts:?}");
    }
}

#[test]
fn workers_get_the_held_digests_and_the_newest_ones_up_to_a_pass() {
    for (texts, expected) in [
        (&[SIGNED][..], &[0, 1, 4][..]),
        (&[SIGNED, "signed 1"], &[0]),
        (&[SIGNED, "recalled 0", "signed 4"], &[1]),
        (&[SIGNED, COOLDOWN, "signed 1", "signed 5"], &[0, 4]),
        (&["require ** passes signed from 2027-02-01", "signed 1"], &[0]),
        (&[SIGNED, "exempt a.io/b from checks"], &[]),
        (&[SIGNED, "held from 3", "signed 5"], &[0]),
    ] {
        let rules = rules_of(texts, "a.io/b");
        let wanted = rules.to_check(&tag("1"), &Known::new(texts, &[0, 1, 4, 5, 6])).unwrap();
        let expected = expected.iter().map(|days| seen(*days).digest);
        assert!(wanted.into_iter().map(|(digest, _)| digest).eq(expected), "{texts:?}");
    }
}

#[test]
fn an_allowed_tag_opens_only_its_own_digests() {
    let (pin, other_pin) =
        (format!("pin a.io/b:3.1 to {}", seen(2).digest), format!("pin a.io/b:2 to {}", seen(2).digest));

    for (texts, expected) in [
        (&[][..], "no allowed tag"),
        (&["tag 3.1 2"], "2"),
        (&["tag 2.7 2"], "no allowed tag"),
        (&["tag 3.1 9", "9 lists 5", "5 lists 2"], "2"),
        (&["tag 3.1 9", "9 lists 2", "recalled 9"], "no allowed tag"),
        (&["tag 3.1 2", "deny a.io/b:3.1"], "no allowed tag"),
        (&["released 2"], "no allowed tag"),
        (&[pin.as_str()], "2"),
        (&[other_pin.as_str()], "no allowed tag"),
        (&["attachment 2"], "2"),
        (&["allow a.io/*"], "2"),
        (&["tag 3.1 2", SIGNED], "not signed"),
        (&["unread 2"], "unknown"),
        (&["unread 2", "resolved 3.1 2"], "2"),
    ] {
        let texts = [&["deny **", "allow a.io/b:3.*"], texts].concat();
        let (rules, known) = (rules_of(&texts, "a.io/b"), Known::new(&texts, &[]));
        assert_eq!(outcome(&rules.decide(&Reference::Digest(seen(2).digest), &known)), expected, "{texts:?}");
    }
}

#[test]
fn the_scan_of_an_index_covers_its_attestations_but_not_its_images() {
    for (texts, expected) in [
        (&["scanned per platform 9"][..], "not scanned"),
        (&["scanned per platform 9", "scanned 2"], "2"),
        (&["scanned per platform 9", "statements 2"], "2"),
        (&["statements 2"], "not scanned"),
        (&["scanned 9"], "2"),
    ] {
        let texts = [&[SCANNED, "9 lists 2"], texts].concat();
        let (rules, known) = (rules_of(&texts, "a.io/b"), Known::new(&texts, &[]));
        assert_eq!(outcome(&rules.decide(&Reference::Digest(seen(2).digest), &known)), expected, "{texts:?}");
    }
}

#[test]
fn a_tag_does_not_move_to_an_index_that_may_hide_a_recalled_image() {
    for (texts, expected) in [
        (&["1 lists 20", "20 lists 30", "30 lists 40", "recalled 40"][..], "5"),
        (&["1 lists 20", "20 lists 30", "recalled 40"], "1"),
        (&["1 lists 20", "20 lists 30", "truncated 20", "recalled 40"], "5"),
        (&["truncated 1"], "1"),
    ] {
        let (rules, known) = (rules_of(texts, "a.io/b"), Known::new(texts, &[1, 5]));
        assert_eq!(outcome(&rules.decide(&Reference::Tag(tag("1")), &known)), expected, "{texts:?}");
    }
}

#[test]
fn a_held_tag_gets_only_what_it_had_served_when_the_hold_began() {
    const HELD: &str = "held from 9";
    let [pin, old_pin] = [2, 12].map(|days| format!("pin a.io/b:1 to {}", seen(days).digest));

    for (texts, history, expected) in [
        (&[HELD][..], &[2, 8, 20][..], "20"),
        (&[HELD], &[8], "unaccepted"),
        (&[HELD, "partial 0"], &[8], "unknown"),
        (&[HELD, "preview 0"], &[8, 20], "20"),
        // Further recalls leave less to choose from, and never more.
        (&[HELD, "recalled 10"], &[8, 10, 20], "20"),
        (&[HELD, "recalled 10", "recalled 20"], &[8, 10, 20], "unaccepted"),
        (&[HELD, "held from 5"], &[8, 20], "20"),
        // An image that was waiting for a cooldown or check keeps waiting.
        (&[HELD, COOLDOWN], &[10, 12, 20], "12"),
        (&[HELD, COOLDOWN], &[10], "10"),
        (&[HELD, STRICT], &[10], "unaccepted"),
        (&[HELD, SIGNED, "8 days ago: signed 10", "9 days ago: signed 20"], &[10, 20], "20"),
        // Only a release during the hold is a judgement about what has happened since.
        (&[HELD, "5 days ago: released 8"], &[2, 8, 20], "8"),
        (&[HELD, "30 days ago: released 8"], &[8, 20], "20"),
        (&[HELD, COOLDOWN, "10 days ago: released 10"], &[10, 20], "10"),
        (&[HELD, &pin], &[1, 2, 20], "2"),
        // Whatever kept an image from clients, it does not matter that it is gone.
        (&[HELD, "unserved 10"], &[10, 20], "20"),
        (&[HELD, "unserved 10"], &[10], "unaccepted"),
        (&[HELD, "unserved 10", "10 days ago: released 10"], &[10, 20], "20"),
        (&[HELD, "unserved 12", "recalled 10"], &[10, 12, 20], "20"),
        // What a pin has rolled back stays out, even if the pin is overruled or ends during the hold.
        (&[HELD, &old_pin, "recalled 12"], &[10, 12, 20], "20"),
        (&[HELD, &format!("{old_pin} until 2026-12-31")], &[10, 12, 20], "12"),
        (&[HELD, &format!("{old_pin} until 2026-01-01")], &[10, 12, 20], "10"),
    ] {
        let (rules, known) = (rules_of(texts, "a.io/b"), Known::new(texts, history));
        assert_eq!(outcome(&rules.decide(&Reference::Tag(tag("1")), &known)), expected, "{texts:?} {history:?}");
    }
}

/// The history of a tag for which the upstream has named each digest of [`seen`] so many days ago.
fn history_of(answers: &[(u32, u32)]) -> TagHistory {
    let answer = |&(digest, days): &(u32, u32)| SeenDigest::new(seen(digest).digest, TODAY.before(days).start());
    answers.iter().map(answer).fold(TagHistory::default(), |history, seen| history.with(seen))
}

#[test]
fn an_image_that_has_waited_is_served_only_once_the_upstream_has_named_it_after_the_hold() {
    const ENDED: &str = "held from 19 to 10";

    // The tag had the image 30 before the hold, and got the image 15 during it.
    for (texts, later, expected) in [
        (&[ENDED][..], &[][..], "30"),
        (&[ENDED, "preview 0"], &[], "15"),
        (&[ENDED], &[(15, 9)], "15"),
        (&[ENDED], &[(9, 9)], "9"),
        (&[ENDED], &[(12, 12), (15, 9)], "15"),
        // It is no fallback while the corrected image is in its cooldown.
        (&[ENDED, COOLDOWN], &[(1, 1)], "30"),
        (&[ENDED, COOLDOWN], &[(15, 9), (1, 1)], "15"),
        // It cannot come back during a second hold, however often the tag moves.
        (&[ENDED, "held from 5"], &[(12, 12), (12, 9), (15, 4)], "12"),
        (&[ENDED, "held from 5"], &[(12, 12), (12, 9), (15, 4), (3, 3), (15, 2)], "12"),
        (&[ENDED, "held from 5 to 1"], &[(12, 12), (12, 9), (15, 4)], "12"),
        (&[ENDED, "held from 5 to 1"], &[(12, 12), (12, 9), (15, 4), (15, 0)], "15"),
        // Once it is confirmed, it is an earlier image like any other.
        (&[ENDED, "held from 5"], &[(15, 9), (4, 4), (15, 3)], "15"),
    ] {
        let history = history_of(&[&[(30, 30), (15, 15)], later].concat());
        let (rules, known) = (rules_of(texts, "a.io/b"), Known { texts, history: history.to_vec() });
        assert_eq!(outcome(&rules.decide(&Reference::Tag(tag("1")), &known)), expected, "{texts:?} {later:?}");
    }
}

#[test]
fn the_confirmation_of_a_digest_for_another_groups_cooldown_does_not_confirm_it_for_the_tag() {
    let texts = &["held from 19 to 10", "recalled 12"];
    let history = history_of(&[(30, 30), (15, 15), (12, 12)]).confirmed(seen(15).digest, TODAY.start());

    let known = Known { texts, history: history.to_vec() };
    assert_eq!(outcome(&rules_of(texts, "a.io/b").decide(&Reference::Tag(tag("1")), &known)), "30");
}

#[test]
fn no_number_of_pushes_displaces_the_image_that_a_held_tag_serves() {
    for (texts, expected) in
        [(&["held from 90"][..], "91"), (&["held from 90", COOLDOWN], "93"), (&["held from 90", "unserved 91"], "92")]
    {
        let (rules, known) = (rules_of(texts, "a.io/b"), Known::new(texts, &[]));
        let mut history: TagHistory = [91, 92, 93, 99].into_iter().map(seen).collect();
        for days in (0..90).rev() {
            history = history.with(seen(days));
            let stored = |digest| Ok::<_, ()>(StoredDigest { facts: known.facts_of(digest), is_cached: true });
            history = history.trimmed(&rules.selectable(&tag("1"), &history, stored).unwrap(), TODAY.start());
        }

        let known = Known { texts, history: history.to_vec() };
        assert_eq!(outcome(&rules.decide(&Reference::Tag(tag("1")), &known)), expected, "{texts:?}");
    }
}
