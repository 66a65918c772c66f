use roadstead_upstream::error::UpstreamFault;

use super::*;

const NOW: Timestamp = Timestamp(1_000_000);

fn settings(on_error: OnError) -> UpstreamSettings {
    UpstreamSettings {
        on_error,
        ttl: Duration::from_secs(10),
        ..UpstreamSettings::new("origin", "https://origin.example".parse().unwrap())
    }
}

fn ago(seconds: u64) -> Timestamp {
    NOW.before(Duration::from_secs(seconds))
}

/// Builds a step from words such as `image served failed`.
fn step<'a>(words: &str, plain: &'a UpstreamSettings, mirror: &'a UpstreamSettings) -> Step<'a> {
    let mut step = Step {
        settings: plain,
        standing: Standing::InOrder,
        stored: Stored::Nothing,
        checked_at: None,
        was_served: false,
        is_forgotten: false,
        was_passed: false,
        passed_at: None,
        reply: None,
    };
    let fault = UpstreamFault::timeout(Duration::from_secs(4));

    for word in words.split_whitespace() {
        match word {
            "mirror" => step.settings = mirror,
            "challenger" => step.standing = Standing::Challenger,
            "former" => step.standing = Standing::Former,

            "nothing" => {}
            "unread" => step.stored = Stored::Unread,
            "missing" => step.stored = Stored::Missing,
            "pinned" => step.stored = Stored::Pinned,
            "lost" => step.stored = Stored::Lost,
            "expired" => step.stored = Stored::Expired,
            "fresh" => (step.stored, step.checked_at) = (Stored::Fresh, Some(ago(1))),
            "image" => (step.stored, step.checked_at) = (Stored::Image { is_recent: true }, Some(ago(60))),
            "old" => (step.stored, step.checked_at) = (Stored::Image { is_recent: false }, Some(ago(900))),
            "gone" => step.stored = Stored::Gone { is_recent: true, is_served: false },
            "kept" => step.stored = Stored::Gone { is_recent: true, is_served: true },

            "served" => step.was_served = true,
            "just-passed" => (step.was_passed, step.passed_at) = (true, Some(ago(1))),
            "passed" => (step.was_passed, step.passed_at) = (true, Some(ago(60))),
            "forgotten" => step.is_forgotten = true,

            "found" => step.reply = Some(Reply::Found(CacheStatus::Revalidated)),
            "moved" => step.reply = Some(Reply::Moved),
            "404" => step.reply = Some(Reply::Missed(MissKind::NotFound)),
            "401" => step.reply = Some(Reply::Missed(MissKind::Denied)),
            "403" => step.reply = Some(Reply::Missed(MissKind::Forbidden)),
            "failed" => {
                step.reply =
                    Some(Reply::Failed(FetchError::Upstream { upstream: "origin".into(), fault: fault.clone() }));
            }
            other => panic!("unknown word {other}"),
        }
    }
    step
}

/// Checks each row: the steps of a plan, separated by `|`, and the decision.
#[track_caller]
fn check(decide: impl Fn(&[Step<'_>]) -> Decision, table: &[(&str, &str)]) {
    let (plain, mirror) = (settings(OnError::Stop), settings(OnError::Next));
    for (plan, expected) in table {
        let steps: Vec<_> = plan.split('|').map(|words| step(words, &plain, &mirror)).collect();
        let decision = match decide(&steps) {
            Decision::Serve { position, status: CacheStatus::Stale { .. } } => format!("serve {position} unconfirmed"),
            Decision::Serve { position, .. } => format!("serve {position}"),
            Decision::Ask { position, wait } => format!("ask {position}, wait {wait:?}"),
            Decision::Fail { error, .. } => format!("{error:?}").split([' ', '(']).next().unwrap().to_owned(),
        };
        assert_eq!(decision, *expected, "{plan}");
    }
}

fn of_image(steps: &[Step<'_>]) -> Decision {
    let digest_at = |position: usize| steps[position].stored.is_usable().then(|| Digest::sha256(b"image"));
    decide(steps, digest_at, NOW)
}

#[test]
fn the_ttl_covers_every_upstream() {
    check(
        of_image,
        &[
            ("fresh", "serve 0"),
            ("challenger just-passed | fresh served", "serve 1"),
            ("challenger passed | fresh served", "ask 0, wait Brief"),
            ("challenger | fresh", "ask 0, wait Brief"),
            ("just-passed | pinned", "serve 1"),
        ],
    );
}

#[test]
fn a_stored_image_is_unconfirmed_only_after_a_failure() {
    check(
        of_image,
        &[
            ("nothing", "ask 0, wait Full"),
            ("image", "ask 0, wait Brief"),
            ("image found", "serve 0"),
            ("image moved", "ask 0, wait Full"),
            ("image failed", "serve 0 unconfirmed"),
            ("image 401", "serve 0 unconfirmed"),
            ("nothing failed", "Upstream"),
            ("expired", "ask 0, wait Full"),
            ("expired failed", "Upstream"),
        ],
    );
}

#[test]
fn a_deleted_tag_fails_at_once_and_is_kept_for_an_outage() {
    check(
        of_image,
        &[
            ("gone 404", "Deleted"),
            ("gone 403", "Deleted"),
            ("gone", "ask 0, wait Half"),
            ("gone failed", "serve 0 unconfirmed"),
            ("kept 404", "serve 0 unconfirmed"),
            ("lost failed", "Upstream"),
        ],
    );
}

#[test]
fn no_later_upstream_takes_a_tag_over() {
    check(
        of_image,
        &[
            ("404 | nothing", "ask 1, wait Full"),
            ("404 | 404", "NotFound"),
            ("gone 404 | fresh", "Deleted"),
            ("forgotten gone 404 | nothing", "ask 1, wait Full"),
            ("forgotten image failed | nothing", "serve 0 unconfirmed"),
            ("lost 404 | fresh", "Withdrawn"),
            ("unread 404 | fresh", "Unconfirmed"),
            // The copy comes from a pull that named the host.
            ("failed | fresh", "Upstream"),
        ],
    );
}

#[test]
fn an_upstream_that_never_had_the_tag_cannot_stop_it() {
    check(
        of_image,
        &[
            ("challenger failed | nothing", "ask 1, wait Full"),
            ("challenger failed | image served", "ask 1, wait Brief"),
            ("passed failed | image served", "ask 1, wait Brief"),
            ("challenger found | image served", "serve 0"),
        ],
    );
}

#[test]
fn a_former_source_is_asked_only_for_its_tags() {
    check(of_image, &[("404 | former image", "NotFound"), ("404 | former image served", "ask 1, wait Brief")]);
}

#[test]
fn a_failing_mirror_leads_to_the_next_upstream() {
    check(
        of_image,
        &[
            ("mirror | nothing", "ask 0, wait Half"),
            ("mirror failed | nothing", "ask 1, wait Full"),
            ("mirror image failed | nothing", "serve 0 unconfirmed"),
            ("mirror old failed | nothing", "ask 1, wait Brief"),
            ("mirror old failed | failed", "serve 0 unconfirmed"),
            ("mirror failed | 404", "Upstream"),
        ],
    );
}

#[test]
fn an_outage_never_makes_an_image_look_unsigned() {
    check(
        decide_signature,
        &[
            ("nothing failed", "Upstream"),
            ("image failed", "serve 0 unconfirmed"),
            ("missing", "ask 0, wait Brief"),
            ("missing failed", "NotFound"),
            ("missing found", "serve 0"),
            ("missing 404 | nothing", "ask 1, wait Brief"),
        ],
    );
}
