//! The rules of the company together with those of another group.

use proptest::prelude::*;

use super::*;
use crate::configuration::registry::UpstreamId;
use crate::configuration::team::{Team, Teams};
use crate::configuration::upstream::{ApprovedSettings, Upstream, UpstreamSettings};
use crate::epoch::Epoch;
use crate::policy::{Client, GroupPolicy};

const TEAM: GroupId = GroupId(2);

/// The policy of `team-2`. Both lists are written as for [`rules_of`], and `pin 2` pins the tag `1`.
fn policy(company: &[&str], own: &[&str]) -> GroupPolicy {
    let (mut groups, mut all_decisions, mut all_holds) = (Vec::new(), Vec::new(), Vec::new());
    for (group, texts) in [(GroupId::COMPANY, company), (TEAM, own)] {
        let pin =
            |text: &&str| Some(format!("pin a.io/b:1 to {}", seen(text.strip_prefix("pin ")?.parse().ok()?).digest));
        let pins: Vec<_> = texts.iter().filter_map(pin).collect();
        let (mut rules, decisions, holds) = parsed(texts);
        rules.extend(pins.iter().map(String::as_str));

        groups.push(Group::with_rules(group.0, &rules));
        all_decisions.extend(decisions.into_iter().map(|decision| DigestDecision { group: Some(group), ..decision }));
        all_holds.extend(holds.into_iter().map(|hold| Hold { group: Some(group), ..hold }));
    }
    Policies::new(&groups, all_decisions, all_holds, []).of(TEAM)
}

fn of_client(policy: &GroupPolicy, client: Client, name: &str) -> ImageRules {
    policy.for_client("ci", || client, TODAY.start()).of_image(&FullName::from_stored(name))
}

fn of_shop(company: &[&str], own: &[&str]) -> ImageRules {
    of_client(&policy(company, own), SHOP.to_owned().into(), "a.io/b")
}

/// What a request gets for a tag that moved 1, 5 and 9 days ago. Its upstream confirms every image.
fn gets(company: &[&str], own: &[&str], facts: &[&str], reference: &Reference) -> String {
    outcome(&of_shop(company, own).decide(reference, &Known::new(facts, &[1, 5, 9])))
}

#[test]
fn the_company_denies_and_replaces_first_and_a_group_can_still_refuse() {
    for (company, own, expected) in [
        (&["deny a.io/**"][..], &["allow a.io/b:1"][..], Some("deny a.io/**")),
        (&["deny a.io/**"], &["replace a.io/b with c.io/d"], Some("deny a.io/**")),
        (&["deny a.io/** in ci"], &[], None),
        (&["allow a.io/b"], &["deny **"], Some("deny **")),
        (&["replace a.io/b with c.io/d"], &["replace a.io/b:1 with e.io/f"], Some("replace a.io/b with c.io/d")),
        (&["replace a.io/b with c.io/d"], &["deny **"], Some("replace a.io/b with c.io/d")),
        (&["replace a.io/b with c.io/d"], &["deny a.io/b"], Some("deny a.io/b")),
        (&["pin 5"], &["replace a.io/b with e.io/f"], None),
        (&["pin 5"], &["deny a.io/b"], Some("deny a.io/b")),
    ] {
        let rules = of_shop(company, own);
        let deciding = rules.denying_or_replacing(Some(&tag("1"))).map(|entry| entry.rule.to_string());
        assert_eq!(deciding.as_deref(), expected, "{company:?} {own:?}");
    }
}

#[test]
fn the_company_replaces_a_replacement_of_the_group_but_not_its_own() {
    let policy = policy(&["replace a.io/b with c.io/d", "replace c.io/d with a.io/b"], &["replace x.io/y with a.io/b"]);
    let mut rules = policy.for_client("ci", Client::default, TODAY.start());

    let mut names = vec!["x.io/y".to_owned()];
    loop {
        let of_image = rules.of_image(&FullName::from_stored(names[names.len() - 1].as_str()));
        let Some(rule) = of_image.denying_or_replacing(Some(&tag("1"))) else { break };
        names.extend(of_image.replacement(rule));
        rules = rules.after_replacement(rule);
    }
    assert_eq!(names, ["x.io/y", "a.io/b", "c.io/d"]);
}

#[test]
fn cooldowns_and_checks_add_up_and_each_group_lifts_only_its_own() {
    let week = "cooldown ** 7d";
    for (company, own, facts, expected) in [
        (&[COOLDOWN][..], &["cooldown a.io/b 0s"][..], &[][..], "5"),
        (&[COOLDOWN], &[week], &[], "9"),
        (&[week], &[COOLDOWN], &[], "9"),
        (&[COOLDOWN], &["released 1"], &[], "5"),
        (&["released 1"], &[COOLDOWN], &[], "5"),
        (&[COOLDOWN, "released 1"], &[COOLDOWN, "released 1"], &[], "1"),
        (&["cooldown ** 20d strict"], &["cooldown ** 30d strict"], &[], "held 21d"),
        (&[SIGNED], &["exempt a.io/b from checks"], &[], "not default/signed"),
        (&[SIGNED], &[SIGNED], &["signed 1", "signed 5", "default/signed 5"], "5"),
        (&[SIGNED], &[SCANNED], &["default/signed 1", "default/signed 9", "scanned 9"], "9"),
        (&[SIGNED, "exempt a.io/b from checks for group:team-2"], &[], &[], "1"),
        (&["recalled 1"], &["released 1"], &[], "5"),
        (&["held from 3"], &["1 days ago: released 1"], &[], "5"),
        (&["1 days ago: released 1"], &["held from 3"], &[], "5"),
        (&["held from 3", "1 days ago: released 1"], &[], &[], "1"),
    ] {
        assert_eq!(gets(company, own, facts, &Reference::Tag(tag("1"))), expected, "{company:?} {own:?}");
    }
}

#[test]
fn a_pin_lifts_only_the_rules_of_its_own_group() {
    let allowlist = ["deny **", "allow a.io/b:1"];
    for (company, own, facts, expected) in [
        (&["pin 9"][..], &["pin 5"][..], &[][..], "9"),
        (&["pin 1", STRICT, SIGNED], &[COOLDOWN], &[], "1"),
        (&["pin 1"], &[STRICT], &[], "held 2d"),
        (&["pin 1"], &[SCANNED], &[], "not scanned"),
        (&["pin 1"], &allowlist, &[], "1"),
        (&["pin 9"], &["recalled 9"], &[], "recalled"),
        (&["pin 9", "recalled 9"], &["recalled 9", "pin 5"], &[], "5"),
        (&[COOLDOWN], &["pin 1"], &[], "held 2d"),
        (&["cooldown ** 20d"], &["pin 9"], &[], "9"),
        (&["cooldown a.io/b:1 3d strict"], &["pin 1"], &[], "held 2d"),
        (&[SIGNED], &["pin 5"], &["signed 5"], "not default/signed"),
        (&[SIGNED, "exempt a.io/b:1 from checks"], &["pin 20"], &[], "not default/signed"),
        (&["require a.io/b:1 passes signed"], &["pin 5"], &[], "not default/signed"),
        (&allowlist, &["pin 20"], &[], "no allowed tag"),
        (&allowlist, &["pin 5"], &["tag 1 5"], "5"),
        (&["held from 3"], &["pin 1"], &[], "unaccepted"),
        (&["held from 3"], &["pin 5"], &["unserved 5"], "unaccepted"),
        (&["held from 3"], &["pin 5"], &[], "5"),
    ] {
        assert_eq!(gets(company, own, facts, &Reference::Tag(tag("1"))), expected, "{company:?} {own:?}");
    }
}

#[test]
fn an_exception_of_the_company_matches_no_name_that_another_group_chooses() {
    let platform = Team { name: "platform".to_owned(), members: vec!["token:ci".parse().unwrap()] };
    let teams = Teams::default().with(&[platform]);
    let of_company = || Client { account: "anonymous".to_owned(), company_account: Some("token:ci".to_owned()) };
    let member = |account: &str| Client::from(account.to_owned());

    for (rules, client, is_denied) in [
        (["deny **", "allow ** for platform"], member("token:ci"), true),
        (["deny **", "allow ** for platform"], member("job:platform/web"), true),
        (["deny **", "allow ** for token:ci"], member("token:ci"), true),
        (["deny **", "allow ** for **"], member("token:ci"), true),
        (["deny **", "allow ** for anonymous"], member("anonymous"), true),
        (["deny **", "allow ** for group:team-3"], member("job:group:team-3"), true),
        (["deny **", "allow ** for group:team-*"], member("token:ci"), false),
        (["deny **", "allow ** for platform"], of_company(), false),
        (["allow **", "deny ** for anonymous"], member("anonymous"), true),
        (["allow **", "deny ** for anonymous"], member("token:ci"), false),
    ] {
        let groups = [Group::with_rules(1, &rules), Group::with_rules(2, &[])];
        let groups = groups.map(|group| Group { teams: teams.clone(), ..group });
        let policy = Policies::new(&groups, Vec::new(), Vec::new(), []).of(TEAM);
        assert_eq!(
            of_client(&policy, client.clone(), "a.io/b").denial(None).is_some(),
            is_denied,
            "{rules:?} {client:?}"
        );
    }
}

#[test]
fn a_groups_worker_is_a_client_to_the_company() {
    let policy = policy(&[SIGNED, STRICT], &[SCANNED]);
    let signed: CheckName = "signed".parse().unwrap();
    for (check, is_uncovered, expected) in [
        ("scanned".parse().unwrap(), false, "not default/signed"),
        (signed.clone(), true, "not default/signed"),
        (signed.inherited(), false, "1"),
    ] {
        let rules =
            policy.for_worker(vec![check], Some("ci"), TODAY.start()).of_image(&FullName::from_stored("a.io/b"));
        let decision = rules.decide(&Reference::Digest(seen(1).digest), &Known::new(&[], &[]));
        assert_eq!((rules.is_uncovered(), outcome(&decision).as_str()), (is_uncovered, expected));
    }
}

#[test]
fn an_upstream_cannot_give_its_images_a_name_that_escapes_the_company() {
    let upstream = |group, url: &str, stands_for: Option<&str>, is_approved| {
        let settings = UpstreamSettings {
            stands_for: stands_for.map(|host| host.parse().unwrap()),
            approved: ApprovedSettings { stands_for: is_approved, ..ApprovedSettings::default() },
            ..UpstreamSettings::new("name", url.parse().unwrap())
        };
        let at = Timestamp(0);
        Upstream { id: UpstreamId(1), group, settings, epoch: Epoch(1), created_at: at, updated_at: at }
    };
    let mirror = upstream(GroupId::COMPANY, "https://harbor.example/v2/hub", Some("docker.io"), true);
    let denylist = ["deny docker.io/library/centos", "deny quay.io/**"];
    let allowlist = ["deny **", "allow docker.io/**"];

    for (rules, url, stands_for, is_approved, repository, is_denied) in [
        (denylist, "https://registry-1.docker.io", Some("other.example"), false, "library/centos", true),
        (denylist, "https://Index.Docker.IO.:443/v2/library", None, false, "centos", true),
        (denylist, "https://quay.io", Some("other.example"), true, "a/b", true),
        (denylist, "https://own.example", Some("docker.io"), false, "library/centos", true),
        (denylist, "https://harbor.example", None, false, "hub/library/centos", true),
        (denylist, "https://mirror.gcr.io", None, false, "library/centos", true),
        (denylist, "https://harbor.example", None, false, "team/centos", false),
        (allowlist, "https://own.example", Some("docker.io"), false, "library/alpine", true),
        (allowlist, "https://own.example", Some("docker.io"), true, "library/alpine", false),
        (allowlist, "https://registry-1.docker.io/v2/library", None, false, "alpine", false),
    ] {
        let own = upstream(TEAM, url, stands_for, is_approved);
        let groups = [Group::with_rules(1, &rules), Group::with_rules(2, &[])];
        let policy =
            Policies::new(&groups, Vec::new(), Vec::new(), [(GroupId::COMPANY, &mirror), (TEAM, &own)]).of(TEAM);
        let name = own.full_name(TEAM, &repository.parse().unwrap());
        assert_eq!(of_client(&policy, Client::default(), &name).denial(None).is_some(), is_denied, "{url} {name}");
    }
}

#[test]
fn each_team_that_a_rule_names_is_an_audience() {
    let policy =
        policy(&["deny a.io/b for data"], &["deny a.io/**", "allow a.io/** for platform", "allow c.io/d for shop"]);
    let audiences = policy.audiences("ci", &FullName::from_stored("a.io/b"), TODAY.start());
    let denied: Vec<_> = audiences.iter().map(|of| (of.team.as_deref(), of.of_image.denial(None).is_some())).collect();
    assert_eq!(denied, [(None, true), (Some("platform"), false)]);
}

fn statements() -> impl Strategy<Value = Vec<&'static str>> {
    let all = vec![
        COOLDOWN,
        "cooldown a.io/b 0s",
        "cooldown a.io/* 7d strict",
        SIGNED,
        "exempt a.io/b:1 from checks",
        "deny **",
        "allow a.io/b:1",
        "pin 1",
        "recalled 1",
        "recalled 9",
        "0 days ago: released 1",
        "0 days ago: released 5",
        "held from 3",
    ];
    let most = all.len();
    proptest::sample::subsequence(all, 0..most / 2)
}

proptest! {
    /// A client of a group without rules could have got by digest whatever any group gets. That of a tag follows.
    #[test]
    fn nothing_in_a_group_admits_a_digest_that_the_company_refuses(
        company in statements(),
        own in statements(),
        facts in proptest::sample::subsequence(vec!["signed 1", "signed 5", "default/signed 5", "default/signed 9"], 0..4),
    ) {
        let facts = [&facts[..], &["tag 1 1", "tag 1 5", "tag 1 9"]].concat();
        let is_served = |own: &[&str], days| gets(&company, own, &facts, &Reference::Digest(seen(days).digest)) == days.to_string();
        for days in [1, 5, 9, 20] {
            prop_assert!(!is_served(&own, days) || is_served(&[], days), "{} by digest", days);
        }

        let rules = of_shop(&company, &own);
        let by_tag = gets(&company, &own, &facts, &Reference::Tag(tag("1")));
        if let (None, Ok(days)) = (rules.denial(Some(&tag("1"))), by_tag.trim_end_matches(" young").parse()) {
            prop_assert!(is_served(&own, days), "the pull of {} completes", days);
        }
    }
}
