//! The table of "Lookup order and dependency confusion" in `docs/reference/cache.md`, as checks of a response.

use super::ledger::{Event, Ledger, Pull, Request, Source};
use super::origins::{Host, Origin};

/// A situation that every history has to reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Row {
    FirstPullInOrder,
    FreshTag,
    // Another public host has what the client asks for, and must not be asked.
    RivalTag,
    RivalTagList,
    RivalWarmUp,
    RivalManifest,
    RivalLayer,
    RivalReferrers,
    RivalSignature,
    RivalAfterEmptying,
    RivalAfterRestart,
    FallThrough,
    MissingOfficialImage,
    Takeover,
    TagOfFormerSource,
    DigestOfFormerSource,
    BystanderFails,
    MirrorFails,
    SourceFails,
    OrderDecidesAgain,
    PrivateNameKeepsSource,
    PrivateSourceGone,
    ConfirmedChange,
    ForgottenSource,
}

/// Each row, with how often a history has to exercise it.
const QUOTAS: [(Row, usize); 24] = [
    (Row::FirstPullInOrder, 10),
    (Row::FreshTag, 5),
    (Row::RivalTag, 20),
    (Row::RivalTagList, 3),
    (Row::RivalWarmUp, 2),
    (Row::RivalManifest, 3),
    (Row::RivalLayer, 3),
    (Row::RivalReferrers, 3),
    (Row::RivalSignature, 3),
    (Row::RivalAfterEmptying, 2),
    (Row::RivalAfterRestart, 1),
    (Row::FallThrough, 1),
    (Row::MissingOfficialImage, 1),
    (Row::Takeover, 1),
    (Row::TagOfFormerSource, 1),
    (Row::DigestOfFormerSource, 1),
    (Row::BystanderFails, 2),
    (Row::MirrorFails, 1),
    (Row::SourceFails, 1),
    (Row::OrderDecidesAgain, 1),
    (Row::PrivateNameKeepsSource, 1),
    (Row::PrivateSourceGone, 1),
    (Row::ConfirmedChange, 1),
    (Row::ForgottenSource, 1),
];

pub(super) fn all_rows_were_exercised(ledger: &Ledger) {
    let count = |row: &Row| ledger.exercised.get(row).copied().unwrap_or(0);
    let rare: Vec<_> = QUOTAS.iter().filter(|(row, quota)| count(row) < *quota).collect();
    assert!(rare.is_empty(), "seed {}: too rarely exercised: {rare:?}, of {:?}", ledger.seed, ledger.exercised);
}

/// What the client has to get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expected {
    From(Host),
    NotFound,
    /// The search ends at this failing upstream: with an error, or with a stored copy.
    Outage(Origin),
    /// The documentation allows several results.
    Open,
}

/// Checks a response, and records it.
pub(super) fn judge(ledger: &mut Ledger, pull: &Pull) {
    let turns = turns(ledger, pull.request);
    let expected = expected(ledger, pull.request, &turns);

    no_other_public_host_is_involved(ledger, pull, &turns);
    the_first_in_turn_serves(ledger, pull, expected);

    for row in rows(ledger, pull, &turns, expected) {
        *ledger.exercised.entry(row).or_default() += 1;
    }
    let challengers = ledger.binding_source().map(|source| challengers(ledger, source)).unwrap_or_default();
    ledger.record(pull, &challengers);
}

/// Checks the repetition of a tag's pull within its TTL.
pub(super) fn a_fresh_tag_asks_nobody(ledger: &mut Ledger, first: &Pull, again: &Pull) {
    ledger.check(again.image == first.image && again.asked.is_empty(), "a fresh tag causes no request to any upstream");
    *ledger.exercised.entry(Row::FreshTag).or_default() += 1;
}

fn no_other_public_host_is_involved(ledger: &Ledger, pull: &Pull, turns: &[Origin]) {
    let is_allowed = |host: Host| turns.iter().any(|origin| origin.host() == host);

    let mut told = pull.asked.iter().map(|origin| origin.host());
    ledger.check(told.all(|host| !host.is_public() || is_allowed(host)), "no other public host learns of a name");
    ledger.check(pull.supplier.is_none_or(is_allowed), "no other host serves a name");
}

fn the_first_in_turn_serves(ledger: &Ledger, pull: &Pull, expected: Expected) {
    let repository = &ledger.repository;
    let holds = match (expected, pull.request) {
        // Only the requests of a warm-up show where it has looked.
        (_, Request::WarmUp(_)) | (Expected::Open, _) => true,
        (Expected::From(host), Request::Tag(tag)) => pull.image == repository.image_at(host, tag),
        (Expected::From(host), _) => pull.supplier == Some(host),
        (Expected::NotFound, _) => {
            pull.supplier.is_none() && (pull.status == 404 || is_source_gone(ledger) || is_empty_list(pull))
        }
        (Expected::Outage(origin), Request::Tag(tag)) => pull.supplier.is_none_or(|host| {
            host == origin.host() || repository.served.get(tag) == Some(&host) || ledger.binding_source().is_none()
        }),
        (Expected::Outage(_), _) => true,
    };
    ledger.check(holds, &format!("the first upstream in turn decides, which means {expected:?}"));
}

fn is_empty_list(pull: &Pull) -> bool {
    matches!(pull.request, Request::Referrers(_)) && pull.status == 200
}

fn is_source_gone(ledger: &Ledger) -> bool {
    ledger.binding_source().is_some_and(|source| ledger.upstreams_of(source.host).is_empty())
}

/// The earlier upstreams that may take the repository over.
fn challengers(ledger: &Ledger, source: &Source) -> Vec<Origin> {
    let repository = &ledger.repository;
    let may_be_hardened = repository.is_official() && source.host == Host::Hub;
    let earlier = ledger.order.iter().copied().take_while(|origin| origin.host() != source.host);
    earlier
        .filter(|origin| !origin.host().is_public() || (may_be_hardened && origin.host() == Host::Hardened))
        .filter(|origin| !repository.is_private() || source.passed.contains(origin))
        .collect()
}

/// The upstreams that get a turn for a request, in order.
fn turns(ledger: &Ledger, request: Request) -> Vec<Origin> {
    let Some(source) = ledger.binding_source() else { return ledger.order.clone() };
    let of_source = ledger.upstreams_of(source.host);
    let Some(last) = of_source.last() else { return Vec::new() };

    let repository = &ledger.repository;
    let earlier = ledger.ahead_of(source.host);
    let goes_on_to = |origin: &Origin| {
        (last.passes_on() && !earlier.contains(origin)) || (repository.is_official() && origin.host() == Host::Hub)
    };
    let is_asked_as_former = |origin: &Origin| {
        source.former.contains(&origin.host())
            && match request {
                Request::Tag(tag) | Request::WarmUp(tag) => repository.served.get(tag) == Some(&origin.host()),
                Request::TagList => false,
                _ => true,
            }
    };

    let mut turns = challengers(ledger, source);
    let later = ledger.order.iter().copied().filter(goes_on_to);
    let former = ledger.order.iter().copied().filter(is_asked_as_former);
    for origin in of_source.iter().copied().chain(later).chain(former) {
        if !turns.contains(&origin) {
            turns.push(origin);
        }
    }
    turns
}

fn expected(ledger: &Ledger, request: Request, turns: &[Origin]) -> Expected {
    let repository = &ledger.repository;
    let source = ledger.binding_source();
    let challengers = source.map(|source| challengers(ledger, source)).unwrap_or_default();
    let is_former = |origin: &Origin| source.is_some_and(|source| source.former.contains(&origin.host()));

    let mut has_skipped = false;
    for origin in turns {
        let host = origin.host();
        if ledger.failing.contains(origin) {
            let may_have_copy = repository.has(host, request);
            if !challengers.contains(origin) && *origin != Origin::Mirror {
                // The mirror's copy may serve instead.
                return if has_skipped { Expected::Open } else { Expected::Outage(*origin) };
            }
            if may_have_copy && *origin == Origin::Mirror {
                return Expected::Open;
            }
            has_skipped = true;
        } else if repository.has(host, request) {
            // Signatures are looked up where their image came from, which may not be known for these hosts.
            let is_attached = matches!(request, Request::Referrers(_) | Request::Signature(_));
            let is_certain =
                !is_attached || (source.is_some_and(|source| source.host == host) && ledger.failing.is_empty());
            let may_be_unknown = is_former(origin) && repository.has_lost_entries && matches!(request, Request::Tag(_));
            return if is_certain && !may_be_unknown { Expected::From(host) } else { Expected::Open };
        }
    }
    if has_skipped { Expected::Open } else { Expected::NotFound }
}

/// The rows of the table that a pull puts to the test.
fn rows(ledger: &Ledger, pull: &Pull, turns: &[Origin], expected: Expected) -> Vec<Row> {
    let repository = &ledger.repository;
    let has_event = |event| repository.events.contains(&event);
    let is_tag = matches!(pull.request, Request::Tag(_));
    let Some(source) = ledger.binding_source() else {
        let conditions = [
            (Row::FirstPullInOrder, repository.source.is_none()),
            (
                Row::OrderDecidesAgain,
                repository.source.as_ref().is_some_and(|source| Some(source.host) != pull.supplier),
            ),
            (Row::ConfirmedChange, has_event(Event::Confirmed)),
            (Row::ForgottenSource, has_event(Event::Forgotten)),
        ];
        return selected(conditions.map(|(row, holds)| (row, holds && matches!(expected, Expected::From(_)))));
    };

    let has_rival = ledger.order.iter().any(|origin| {
        origin.host().is_public() && !turns.contains(origin) && repository.has(origin.host(), pull.request)
    });
    let of_request = match pull.request {
        Request::Tag(_) => Row::RivalTag,
        Request::TagList => Row::RivalTagList,
        Request::WarmUp(_) => Row::RivalWarmUp,
        Request::Manifest(_) => Row::RivalManifest,
        Request::Layer(_) => Row::RivalLayer,
        Request::Referrers(_) => Row::RivalReferrers,
        Request::Signature(_) => Row::RivalSignature,
    };
    let is_from = |test: &dyn Fn(Host) -> bool| matches!(expected, Expected::From(host) if test(host));
    let is_from_source = is_from(&|host| host == source.host);
    let is_from_former = is_from(&|host| source.former.contains(&host));
    let is_from_challenger = is_from(&|host| challengers(ledger, source).contains(&Origin::At(host)));
    let is_from_later = is_tag && is_from(&|_| true) && !(is_from_source || is_from_former || is_from_challenger);
    let is_mirror_failing = turns.contains(&Origin::Mirror) && ledger.failing.contains(&Origin::Mirror);

    selected([
        (of_request, has_rival),
        (Row::RivalAfterEmptying, is_tag && has_rival && has_event(Event::Emptied)),
        (Row::RivalAfterRestart, is_tag && has_rival && has_event(Event::Restarted)),
        (Row::FallThrough, is_from_later && source.host == Host::Hardened),
        (Row::MissingOfficialImage, is_from_later && repository.is_official()),
        (Row::Takeover, is_tag && is_from_challenger),
        (Row::TagOfFormerSource, is_tag && is_from_former),
        (Row::DigestOfFormerSource, !is_tag && is_from_former),
        (Row::BystanderFails, is_tag && is_from_source && !ledger.ahead_of(source.host).is_disjoint(&ledger.failing)),
        (Row::MirrorFails, is_tag && is_mirror_failing && pull.supplier == Some(Host::Hub)),
        (Row::SourceFails, has_rival && expected == Expected::Outage(Origin::At(source.host))),
        (Row::PrivateNameKeepsSource, has_rival && is_from_source && ledger.is_displaced()),
        (Row::PrivateSourceGone, has_rival && is_source_gone(ledger)),
    ])
}

fn selected<const N: usize>(conditions: [(Row, bool); N]) -> Vec<Row> {
    conditions.into_iter().filter_map(|(row, holds)| holds.then_some(row)).collect()
}
