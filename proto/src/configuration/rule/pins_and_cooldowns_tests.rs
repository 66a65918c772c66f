use super::*;
use crate::configuration::rule::{ClientRules, GroupRules};
use crate::day::Day;
use crate::image::tag_history::DigestTag;

const TODAY: Day = Day(20_818);
const SHOP: &str = "job:shop/web/cart";

/// The rules for a job of the team `shop` in the registry `ci`.
fn client_rules(texts: &[&str]) -> ClientRules {
    let rules = GroupRules::new(texts.iter().map(|text| text.parse().unwrap()).collect()).unwrap();
    ClientRules::new(&rules, "ci", || SHOP.to_owned(), TODAY.start())
}

fn rules_of(texts: &[&str], name: &str) -> ImageRules {
    client_rules(texts).of_image(name)
}

fn tag(text: &str) -> Tag {
    text.parse().unwrap()
}

/// The digest that appeared so many days ago.
fn seen(days: u32) -> SeenDigest {
    SeenDigest { digest: Digest::sha256(&days.to_be_bytes()), first_seen_at: TODAY.before(days).start() }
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
        (&["deny a.io/b for data, shop/web"], None, None),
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
        assert_eq!((rules.verdict(Some(&tag("1"))).map(|rule| rule.number), warning), (decides, warns), "{texts:?}");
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
    assert_eq!(rules.verdict(None), None);
    let name = rules.verdict(Some(&tag("1"))).unwrap().replacement("a.io/x/y").unwrap();
    assert_eq!(name, "b.io/c/x/y");
    let of_target = all.without_replacements().of_image(&name);
    assert_eq!(["1", "2"].map(|text| of_target.verdict(Some(&tag(text))).map(|rule| rule.number)), [None, Some(3)]);
}

#[test]
fn a_tag_stands_for_its_pin_or_for_the_newest_digest_that_is_old_enough() {
    let pin = format!("pin a.io/b:1 to {}", seen(1).digest);
    let release = format!("release a.io/b@{}", seen(2).digest);
    for (texts, history, expected) in [
        (&["cooldown a.io/b:2 3d"][..], &[1, 5][..], Ok(None)),
        (&["cooldown a.io/b 3d"], &[1, 2, 3, 4], Ok(Some((3, false)))),
        (&["cooldown a.io/b 3d"], &[9, 4], Ok(Some((9, false)))),
        (&["cooldown a.io/b 3d"], &[0, 2, 1], Ok(Some((2, true)))),
        (&["cooldown a.io/b 3d strict"], &[1, 2], Err(TODAY.after(1))),
        (&["cooldown ** 3d", "cooldown a.io/b 0s"], &[0, 5], Ok(Some((0, false)))),
        (&["cooldown a.io/b 3d", &release], &[1, 2, 5], Ok(Some((2, false)))),
        (&["cooldown a.io/b 3d strict", &pin], &[], Ok(Some((1, false)))),
        (&[&format!("{pin} until 2026-12-31")], &[0, 1], Ok(None)),
    ] {
        let rules = rules_of(texts, "a.io/b");
        let history: Vec<_> = history.iter().copied().map(seen).collect();
        let chosen = rules.choose(&tag("1"), &history);
        let chosen = chosen.map(|choice| choice.map(|choice| (choice.digest, choice.is_young)));
        let expected = expected.map(|choice| choice.map(|(days, is_young)| (seen(days).digest, is_young)));
        assert_eq!(chosen.map_err(|held| Day::of(held.until)), expected, "{texts:?}");
    }
}

#[test]
fn a_platform_is_held_only_if_all_of_its_indexes_are() {
    let release = format!("release a.io/b@{}", seen(1).digest);
    for (texts, tags, expected) in [
        (&["cooldown a.io/b 3d"][..], &[][..], Ok(true)),
        (&["cooldown a.io/b 3d strict"], &[], Err(3)),
        (&["cooldown a.io/b 3d"], &[("1", 1, false), ("2", 2, false)], Err(1)),
        (&["cooldown a.io/b 3d"], &[("1", 1, false), ("1", 3, false)], Ok(false)),
        (&["cooldown a.io/b 3d"], &[("1", 1, false), ("2", 1, true)], Ok(true)),
        (&["cooldown a.io/b 3d strict"], &[("2", 1, true)], Err(2)),
        (&["cooldown a.io/b 3d strict"], &[("", 3, true)], Ok(false)),
        (&["cooldown a.io/b:1 3d"], &[("1", 1, false), ("2", 1, false)], Ok(false)),
        (&["cooldown a.io/b 3d", &release], &[("1", 1, false)], Ok(false)),
    ] {
        let tag_of = |&(text, days, is_first): &(&str, u32, bool)| {
            let SeenDigest { digest, first_seen_at } = seen(days);
            DigestTag { tag: text.parse().ok(), digest, first_seen_at, is_first }
        };
        let known = DigestTags { tags: tags.iter().map(tag_of).collect() };
        let rules = rules_of(texts, "a.io/b");
        let chosen = rules.choose_digest(seen(0), &known).map(|notice| notice.is_some());
        assert_eq!(chosen.map_err(|held| Day::of(held.until).0 - TODAY.0), expected, "{texts:?} {tags:?}");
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
