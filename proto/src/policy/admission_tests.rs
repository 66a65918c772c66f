use super::*;
use crate::configuration::registry::GroupId;
use crate::configuration::rule::GroupRules;
use crate::configuration::team::Teams;
use crate::configuration::verdict::{VerdictKind, Verdicts};
use crate::day::Day;
use crate::image::tag_history::DigestTag;
use crate::policy::ClientRules;

const TODAY: Day = Day(20_818);
const SHOP: &str = "job:shop/web/cart";
const SIGNED: &str = "require ** passes signed";

/// The rules for a job of the team `shop` in the registry `ci`.
fn client_rules(texts: &[&str]) -> ClientRules {
    let rules = GroupRules::new(texts.iter().map(|text| text.parse().unwrap()).collect()).unwrap();
    ClientRules::new(&rules, &Teams::default(), "ci", || SHOP.to_owned(), TODAY.start())
}

/// Besides rules, `texts` may have verdicts on the digests of [`seen`], such as `recalled 2`.
fn rules_of(texts: &[&str], name: &str) -> ImageRules {
    let verdict = |text: &&str| {
        let (kind, days) = text.split_once(' ')?;
        let kind = [VerdictKind::Recalled, VerdictKind::Released, VerdictKind::Withdrawn, VerdictKind::Passed]
            .into_iter()
            .find(|one| one.name() == kind)?;
        let name = (kind != VerdictKind::Recalled).then(|| "a.io/b".to_owned());
        let check = (kind == VerdictKind::Passed).then(|| "signed".parse().unwrap());
        Some(Verdict { name, check, ..Verdict::new(kind, seen(days.parse().ok()?).digest) })
    };
    let rules: Vec<_> = texts.iter().copied().filter(|text| verdict(text).is_none()).collect();
    let verdicts = Verdicts::by_group(texts.iter().filter_map(verdict).collect())(GroupId(1));
    client_rules(&rules).with_verdicts(verdicts).of_image(name)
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
    let rules = all.of_image("a.io/x/y");
    assert_eq!(rules.denying_or_replacing(None), None);
    let name = rules.denying_or_replacing(Some(&tag("1"))).unwrap().replacement("a.io/x/y").unwrap();
    assert_eq!(name, "b.io/c/x/y");
    let of_target = all.without_replacements().of_image(&name);
    assert_eq!(
        ["1", "2"].map(|text| of_target.denying_or_replacing(Some(&tag(text))).map(|rule| rule.number)),
        [None, Some(3)]
    );
}

#[test]
fn a_tag_stands_for_its_pin_or_for_the_newest_digest_that_is_old_enough() {
    let pin = format!("pin a.io/b:1 to {}", seen(1).digest);
    for (texts, history, expected) in [
        (&["cooldown a.io/b:2 3d"][..], &[1, 5][..], Ok(None)),
        (&["cooldown a.io/b 3d"], &[1, 2, 3, 4], Ok(Some((3, false)))),
        (&["cooldown a.io/b 3d"], &[9, 4], Ok(Some((9, false)))),
        (&["cooldown a.io/b 3d"], &[0, 2, 1], Ok(Some((2, true)))),
        (&["cooldown a.io/b 3d strict"], &[1, 2], Err(Some(TODAY.after(1)))),
        (&["recalled 1"], &[0, 1], Ok(None)),
        (&["recalled 0", "withdrawn 1"], &[0, 1, 2], Ok(Some((2, false)))),
        (&["recalled 0"], &[0], Err(None)),
        (&["recalled 1", &pin], &[0, 1], Ok(None)),
        (&["cooldown a.io/b 3d", "recalled 4"], &[1, 4, 5], Ok(Some((5, false)))),
        (&["cooldown a.io/b 3d", "recalled 5"], &[1, 5], Err(Some(TODAY.after(2)))),
        (&["cooldown a.io/b 3d", "released 1", "recalled 1"], &[1, 5], Ok(Some((5, false)))),
        (&["cooldown ** 3d", "cooldown a.io/b 0s"], &[0, 5], Ok(Some((0, false)))),
        (&["cooldown a.io/b 3d", "released 2"], &[1, 2, 5], Ok(Some((2, false)))),
        (&["cooldown a.io/b 3d strict", &pin], &[], Ok(Some((1, false)))),
        (&[SIGNED, "passed 0"], &[0, 1], Ok(None)),
        (&[SIGNED, "passed 2"], &[0, 1, 2], Ok(Some((2, false)))),
        (&[SIGNED], &[0, 1], Err(None)),
        (&[SIGNED, "released 1"], &[0, 1], Ok(Some((1, false)))),
        (&[SIGNED, &pin], &[0, 1], Ok(Some((1, false)))),
        (&[SIGNED, "passed 0", "recalled 0", "passed 1"], &[0, 1], Ok(Some((1, false)))),
        (&[SIGNED, "require a.io/b passes scanned", "passed 0"], &[0], Err(None)),
        (&[SIGNED, "require a.io/b passes nothing"], &[0], Ok(None)),
        (&[SIGNED, "allow a.io/b"], &[0], Err(None)),
        (&["require ** passes signed from 2027-01-01"], &[0], Ok(None)),
        (&[SIGNED, "cooldown ** 3d", "passed 1", "passed 5"], &[1, 4, 5], Ok(Some((5, false)))),
        (&[&format!("{pin} until 2026-12-31")], &[0, 1], Ok(None)),
    ] {
        let rules = rules_of(texts, "a.io/b");
        let history: Vec<_> = history.iter().copied().map(seen).collect();
        let chosen = rules.choose(&tag("1"), &history, &[]);
        let chosen = chosen.map(|choice| choice.map(|choice| (choice.digest, choice.is_young)));
        let expected = expected.map(|choice| choice.map(|(days, is_young)| (seen(days).digest, is_young)));
        let end_of_hold = |refused| if let Refused::Held(held) = refused { Some(Day::of(held.until)) } else { None };
        assert_eq!(chosen.map_err(end_of_hold), expected, "{texts:?}");
    }
}

#[test]
fn a_platform_is_held_only_if_all_of_its_indexes_are() {
    for (texts, tags, expected) in [
        (&["cooldown a.io/b 3d"][..], &[][..], Ok(true)),
        (&["cooldown a.io/b 3d strict"], &[], Err(3)),
        (&["cooldown a.io/b 3d"], &[("1", 1, false), ("2", 2, false)], Err(1)),
        (&["cooldown a.io/b 3d"], &[("1", 1, false), ("1", 3, false)], Ok(false)),
        (&["cooldown a.io/b 3d"], &[("1", 1, false), ("2", 1, true)], Ok(true)),
        (&["cooldown a.io/b 3d strict"], &[("2", 1, true)], Err(2)),
        (&["cooldown a.io/b 3d strict"], &[("", 3, true)], Ok(false)),
        (&["cooldown a.io/b:1 3d"], &[("1", 1, false), ("2", 1, false)], Ok(false)),
        (&["cooldown a.io/b 3d", "released 1"], &[("1", 1, false)], Ok(false)),
        (&[SIGNED], &[], Err(0)),
        (&[SIGNED, "passed 0"], &[], Ok(false)),
        (&[SIGNED, "passed 2"], &[("1", 1, false), ("1", 2, true)], Ok(false)),
        (&[SIGNED, "passed 2"], &[("1", 1, false)], Err(0)),
        (&[SIGNED, "passed 1", "cooldown ** 3d"], &[("1", 1, false)], Err(2)),
    ] {
        let tag_of = |&(text, days, is_first): &(&str, u32, bool)| DigestTag {
            tag: text.parse().ok(),
            seen: seen(days),
            is_first,
        };
        let known = DigestTags { tags: tags.iter().map(tag_of).collect(), served_at: TODAY.start() };
        let rules = rules_of(texts, "a.io/b");
        let chosen = rules.choose_digest(seen(0), &known).map(|choice| choice != DigestChoice::Serve(None));
        let days = |refused| if let Refused::Held(held) = refused { Day::of(held.until).0 - TODAY.0 } else { 0 };
        assert_eq!(chosen.map_err(days), expected, "{texts:?} {tags:?}");
    }
}

#[test]
fn a_cooldown_keeps_images_only_while_it_holds_one() {
    for (history, expected) in [(&[1, 2, 4, 5][..], &[1, 2, 4][..]), (&[4, 1], &[4, 1]), (&[4, 5], &[]), (&[1], &[])] {
        let history: TagHistory = history.iter().copied().map(seen).collect();
        let kept = rules_of(&["cooldown ** 3d"], "a.io/b").kept_digests(&[(tag("1"), history)]);
        assert_eq!(kept, expected.iter().map(|days| seen(*days).digest).collect::<Vec<_>>());
    }
}

#[test]
fn a_held_digest_needs_a_confirmation_unless_the_upstream_had_it_after_its_cooldown() {
    let needs = |texts: &[&str], history: &[SeenDigest]| {
        rules_of(texts, "a.io/b").choose(&tag("1"), history, &[]).unwrap().unwrap().is_unconfirmed
    };
    let seen_again = |days: u32| SeenDigest { last_seen_at: TODAY.before(days).start(), ..seen(5) };
    assert!(needs(&["cooldown ** 3d"], &[seen_again(3), seen(9)]));
    assert!(!needs(&["cooldown ** 3d"], &[seen_again(2), seen(9)]));
    assert!(!needs(&["cooldown ** 3d", "released 5"], &[seen(5), seen(9)]));
    assert!(!needs(&["cooldown ** 3d"], &[seen(5)]), "the first digest was not held");
    assert!(needs(&["cooldown ** 3d strict"], &[seen(5)]));
}

#[test]
fn a_withdrawal_holds_only_under_its_name() {
    assert!(rules_of(&["withdrawn 1"], "a.io/b").blocking(seen(1).digest).is_some());
    assert!(rules_of(&["withdrawn 1"], "a.io/c").blocking(seen(1).digest).is_none());
}

#[test]
fn a_check_keeps_only_the_newest_image_and_the_one_that_is_served_in_its_place() {
    let history: TagHistory = [0, 1, 2, 3].map(seen).into_iter().collect();
    let kept = rules_of(&[SIGNED, "passed 2", "passed 3"], "a.io/b").kept_digests(&[(tag("1"), history)]);
    assert_eq!(kept, [seen(0).digest, seen(2).digest]);
}

#[test]
fn workers_get_the_held_digests_and_the_newest_ones_up_to_a_pass() {
    for (texts, expected) in [
        (&[SIGNED][..], &[0, 1, 4][..]),
        (&[SIGNED, "passed 1"], &[0]),
        (&[SIGNED, "recalled 0", "passed 4"], &[1]),
        (&[SIGNED, "cooldown ** 3d", "passed 1", "passed 5"], &[0, 4]),
        (&["require ** passes signed from 2027-02-01", "passed 1"], &[0]),
        (&[SIGNED, "require a.io/b passes nothing"], &[]),
    ] {
        let rules = rules_of(texts, "a.io/b");
        let wanted = rules.to_check(&tag("1"), &[0, 1, 4, 5, 6].map(seen));
        let expected = expected.iter().map(|days| seen(*days).digest);
        assert!(wanted.into_iter().map(|(digest, _)| digest).eq(expected), "{texts:?}");
    }
}
