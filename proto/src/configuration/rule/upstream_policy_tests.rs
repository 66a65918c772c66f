//! Tests which rule decides, with a table and against an independent implementation of the same order.

use proptest::prelude::*;

use super::*;
use crate::configuration::rule::TagPattern;
use crate::image::digest::Digest;
use crate::image::name::Reference;
use crate::image::pattern::Pattern;
use crate::text::Note;
use crate::text::NoteError;

fn decide(rules: &Rules, repository: &RepositoryName, reference: &Reference) -> FilterDecision {
    UpstreamPolicy::new(rules, &OwnedImages::default(), &[]).decide(repository, reference.tag())
}

fn rule(text: &str) -> Rule {
    text.parse().unwrap()
}

fn rules(texts: &[&str]) -> Rules {
    Rules::new(texts.iter().map(|text| rule(text)).collect()).unwrap()
}

/// The decision for `library/python:3.11`, or `library/python@` for one of its digests.
fn decision(rules: &Rules, pulled: &str) -> (bool, Option<usize>) {
    let (name, reference) = match pulled.strip_suffix('@') {
        Some(name) => (name, Reference::Digest(Digest::sha256(b""))),
        None => {
            let (name, tag) = pulled.split_once(':').unwrap();
            (name, tag.parse().unwrap())
        }
    };
    let FilterDecision { allowed, rule } = decide(rules, &name.parse().unwrap(), &reference);
    (allowed, rule)
}

#[test]
fn the_most_specific_rule_decides() {
    const PYTHON: &str = "library/python:3.11";

    for (texts, pulled, expected) in [
        (&[][..], PYTHON, (true, None)),
        // Images that no rule matches.
        (&["deny library/node"], PYTHON, (true, None)),
        (&["allow library/node"], PYTHON, (false, None)),
        (&["allow library/node", "deny library/ruby"], PYTHON, (false, None)),
        (&["allow library/python"], PYTHON, (true, Some(0))),
        (&["deny library/python"], PYTHON, (false, Some(0))),
        // The image is compared before the tag.
        (&["deny **", "allow library/*"], PYTHON, (true, Some(1))),
        (&["deny library/*", "allow library/**"], PYTHON, (false, Some(0))),
        (&["deny library/*:3.11", "allow library/python"], PYTHON, (true, Some(1))),
        (&["allow library/*", "deny **/*python"], PYTHON, (true, Some(0))),
        // The tag decides if the images are equal.
        (&["deny library/python", "allow library/python:3.*"], PYTHON, (true, Some(1))),
        (&["deny library/python:3.*", "allow library/python:3.11"], PYTHON, (true, Some(1))),
        (&["deny library/python:3.1*", "allow library/python:3.*"], PYTHON, (false, Some(0))),
        (&["deny library/python:3.11", "allow library/python:3.1*"], "library/python:3.12", (true, Some(1))),
        // Ties.
        (&["allow library/python", "deny library/python"], PYTHON, (false, Some(1))),
        (&["deny library/python", "deny library/python"], PYTHON, (false, Some(0))),
        (&["allow library/pyth*", "deny *ibrary/pyth*"], PYTHON, (true, Some(0))),
        // Digests.
        (&["deny library/python"], "library/python@", (false, Some(0))),
        (&["deny library/python:3.11"], "library/python@", (true, None)),
        (&["allow library/python:3.11"], "library/python@", (true, Some(0))),
        (&["allow library/python:3.11"], "library/node@", (false, None)),
        (&["deny library/python", "allow library/python:3.11"], "library/python@", (true, Some(1))),
        (&["allow library/python", "deny library/python:3.11"], "library/python@", (true, Some(0))),
    ] {
        assert_eq!(decision(&rules(texts), pulled), expected, "{texts:?} {pulled}");
    }
}

#[test]
fn invalid_rules_are_rejected() {
    for image in ["", "Library/x", "a b", "/a", "a/", "a//b", "a:b", "a@b", "***"] {
        assert!(image.parse::<ImagePattern>().is_err(), "{image}");
    }
    for tag in ["", "a/b", "a:b", "a b", "***"] {
        assert!(tag.parse::<TagPattern>().is_err(), "{tag}");
    }
    for note in ["", "  ", "a\nb", "a\tb", &"x".repeat(limits::RULE_NOTE_MAX + 1)] {
        assert_eq!(note.parse::<Note>(), Err(NoteError), "{note}");
    }
    assert!(Rules::new(vec![rule("deny a"); limits::RULES_MAX]).is_ok());
    assert_eq!(Rules::new(vec![rule("deny a"); limits::RULES_MAX + 1]), Err(RulesError::TooMany(limits::RULES_MAX)));
}

fn generated_rules() -> impl Strategy<Value = Vec<(bool, String, Option<String>)>> {
    let image = prop_oneof!["[ab*]{1,2}(/[ab*]{1,2}){0,1}", "(a|b)(/(a|b)){0,1}"];
    let tag = proptest::option::of(prop_oneof!["[ab*]{1,2}", "a|b"]);
    proptest::collection::vec((any::<bool>(), image, tag), 0..6)
}

/// Whether `one` takes precedence over `other`, as the module documentation of the rules describes it.
fn takes_precedence(one: (usize, &Rule), other: (usize, &Rule)) -> bool {
    let count = |text: &str| {
        let double_stars = text.matches("**").count();
        (text.chars().filter(|char| *char != '*').count(), double_stars, text.matches('*').count() - 2 * double_stars)
    };
    let narrower = |one: &str, other: &str| {
        let (literal, double_stars, stars) = count(one);
        let (other_literal, other_double_stars, other_stars) = count(other);
        if literal != other_literal {
            return Some(literal > other_literal);
        }
        if double_stars != other_double_stars {
            return Some(double_stars < other_double_stars);
        }
        (stars != other_stars).then_some(stars < other_stars)
    };
    if let Some(is_narrower) = narrower(one.1.image.as_str(), other.1.image.as_str()) {
        return is_narrower;
    }
    match (&one.1.tag, &other.1.tag) {
        (Some(_), None) => return true,
        (None, Some(_)) => return false,
        (None, None) => {}
        (Some(a), Some(b)) => match (a.as_str().contains('*'), b.as_str().contains('*')) {
            (false, true) => return true,
            (true, false) => return false,
            (false, false) => {}
            (true, true) => {
                if let Some(is_narrower) = narrower(a.as_str(), b.as_str()) {
                    return is_narrower;
                }
            }
        },
    }
    if one.1.effect != other.1.effect {
        return one.1.effect == Effect::Deny;
    }
    one.0 < other.0
}

proptest! {
    #[test]
    fn decisions_follow_the_documented_order(
        rules in generated_rules(),
        name in "(a|b|aa|ab)(/(a|b|ab)){0,1}",
        reference in prop_oneof![3 => "(a|b|ab)".prop_map(Some), 1 => Just(None)],
    ) {
        let rule = |(allow, image, tag): (bool, String, Option<String>)| {
            let rule = Rule::new(if allow { Effect::Allow } else { Effect::Deny }, image.parse().ok()?);
            Some(Rule { tag: tag.map(|tag| tag.parse()).transpose().ok()?, ..rule })
        };
        let rules = Rules::new(rules.into_iter().filter_map(rule).collect()).unwrap();
        let repository: RepositoryName = name.parse().unwrap();
        let reference = match reference {
            Some(tag) => Reference::Tag(tag.parse().unwrap()),
            None => Reference::Digest(Digest::sha256(b"")),
        };

        let mut best: Option<(usize, &Rule)> = None;
        for (at, rule) in rules.as_slice().iter().enumerate() {
            let matches_tag = match (&rule.tag, &reference) {
                (None, _) => true,
                (Some(pattern), Reference::Tag(tag)) => pattern.as_str().parse::<Pattern>().unwrap().matches(tag.as_str()),
                (Some(_), Reference::Digest(_)) => rule.effect == Effect::Allow,
            };
            let matches_image = rule.image.as_str().parse::<Pattern>().unwrap().matches(repository.as_str());
            if matches_tag && matches_image && best.is_none_or(|best| takes_precedence((at, rule), best)) {
                best = Some((at, rule));
            }
        }
        let expected = match best {
            Some((at, rule)) => FilterDecision { allowed: rule.effect == Effect::Allow, rule: Some(at) },
            None => {
                let has_allow_rule = rules.as_slice().iter().any(|rule| rule.effect == Effect::Allow);
                FilterDecision { allowed: !has_allow_rule, rule: None }
            }
        };

        prop_assert_eq!(decide(&rules, &repository, &reference), expected);
    }

    /// A rule that does not match has no effect, and the order has none if no two rules are equally specific.
    #[test]
    fn the_order_has_no_effect_if_no_rules_are_equally_specific(generated in generated_rules(), name in "(a|b|ab)(/(a|b)){0,1}", tag in "(a|b|ab)") {
        let texts: Vec<_> = generated.iter().filter_map(|(allow, image, tag)| {
            let tag = tag.as_ref().map(|tag| format!(":{tag}")).unwrap_or_default();
            let text = format!("{} {image}{tag}", if *allow { "allow" } else { "deny" });
            (image.parse::<ImagePattern>().is_ok() && !tag.contains("***")).then_some(text)
        }).collect();
        let forwards = rules(&texts.iter().map(String::as_str).collect::<Vec<_>>());
        let backwards = rules(&texts.iter().rev().map(String::as_str).collect::<Vec<_>>());
        let pulled = format!("{name}:{tag}");
        prop_assert_eq!(decision(&forwards, &pulled).0, decision(&backwards, &pulled).0);
    }
}

#[test]
fn a_pattern_means_at_an_upstream_what_it_means_to_docker_pull() {
    for (registry, written, meant) in [
        ("docker.io", "nginx", Some("library/nginx")),
        ("docker.io", "py*", Some("library/py*")),
        ("docker.io", "docker.io/nginx", Some("library/nginx")),
        ("registry-1.docker.io", "docker.io/library/**", Some("library/**")),
        ("docker.io", "*", None),
        ("docker.io", "**", None),
        ("docker.io", "quay.io/team/app", None),
        ("quay.io", "quay.io/team/app", Some("team/app")),
        ("internal.example", "tool", None),
        ("internal.example", "docker.io/**", None),
    ] {
        let at = written.parse::<ImagePattern>().unwrap().at(&[registry.parse().unwrap()]);
        assert_eq!(at.as_ref().map(ImagePattern::as_str), meant, "{written} at {registry}");
    }
}

#[test]
fn a_rule_is_read_as_it_is_printed() {
    for text in ["deny internal/**", "allow library/alpine:3.*"] {
        assert_eq!(text.parse::<Rule>().unwrap().to_string(), text);
        assert_eq!(format!(" {} ", text.replace(' ', "  ")).parse::<Rule>(), text.parse());
    }
    for text in ["", "deny", "block a", "deny UPPER", "deny a:", "allow a b"] {
        assert!(text.parse::<Rule>().is_err(), "{text}");
    }
}
