use super::*;

const SIZE: u64 = 1_000_000;

fn request(range: Option<&str>, part: Range<u64>, sent: u64) -> LoggedRequest {
    let end = if sent == part.end - part.start { End::Whole } else { End::CutOff };
    LoggedRequest {
        kind: Kind::BlobGet,
        repository: Some("a".to_owned()),
        reference: Some("sha256:0".to_owned()),
        range: range.map(str::to_owned),
        effects: Vec::new(),
        status: Some(if range.is_some() { 206 } else { 200 }),
        part,
        sent,
        end,
    }
}

fn whole() -> LoggedRequest {
    request(None, 0..SIZE, SIZE)
}

/// A first answer that is cut off half way by this effect.
fn cut(effect: Effect) -> LoggedRequest {
    LoggedRequest { effects: vec![effect], ..request(None, 0..SIZE, SIZE / 2) }
}

fn rest(from: u64) -> LoggedRequest {
    request(Some(&format!("bytes={from}-")), from..SIZE, SIZE - from)
}

fn rules(requests: &[LoggedRequest]) -> Vec<Rule> {
    rules_with(false, requests)
}

fn rules_with(outage: bool, requests: &[LoggedRequest]) -> Vec<Rule> {
    let mut verdict = Verdict::default();
    check_blob("sha256:0", SIZE, &requests.iter().collect::<Vec<_>>(), outage, 0, &mut verdict);
    verdict.violations.into_iter().map(|violation| violation.rule).collect()
}

#[test]
fn a_second_download_is_a_violation() {
    assert_eq!(rules(&[whole()]), []);
    assert_eq!(rules(&[whole(), whole()]), [Rule::DownloadRestarted, Rule::TooManyBytes]);
    // A request for the size is allowed for.
    assert_eq!(rules(&[request(Some(PROBE), 0..1, 1), whole()]), []);
}

#[test]
fn interrupted_downloads_are_resumed() {
    for effect in [Effect::Truncate { after: SIZE / 2 }, Effect::Reset { after: SIZE / 2 }] {
        assert_eq!(rules(&[cut(effect.clone()), rest(SIZE / 2)]), [], "{effect:?}");
        assert!(rules(&[cut(effect.clone()), whole()]).contains(&Rule::DownloadRestarted), "{effect:?}");
    }
}

#[test]
fn a_reset_may_lose_sent_bytes_and_a_close_may_not() {
    assert_eq!(rules(&[cut(Effect::Reset { after: SIZE / 2 }), rest(1000)]), []);
    assert_eq!(rules(&[cut(Effect::Truncate { after: SIZE / 2 }), rest(1000)]), [Rule::TooManyBytes]);
}

#[test]
fn an_outage_may_lose_the_end_of_a_whole_answer() {
    let requests = [whole(), rest(SIZE - 8184)];
    assert_eq!((rules_with(true, &requests), rules(&requests)), (vec![], vec![Rule::TooManyBytes]));
}

#[test]
fn corrupt_bytes_are_sent_again() {
    let corrupt = |at, sent| LoggedRequest { effects: vec![Effect::Corrupt { at }], ..request(None, 0..SIZE, sent) };
    assert_eq!(rules(&[corrupt(5, SIZE), whole()]), []);
    // Only if the corrupted byte was sent.
    assert!(!rules(&[corrupt(SIZE - 1, SIZE / 2), whole()]).is_empty());
    assert!(!rules(&[corrupt(5, SIZE), whole(), whole()]).is_empty());
}

#[test]
fn an_ignored_range_repeats_earlier_bytes() {
    let ignored = LoggedRequest {
        effects: vec![Effect::IgnoreRange],
        status: Some(200),
        ..request(Some("bytes=500000-"), 0..SIZE, SIZE)
    };
    let first = cut(Effect::Truncate { after: SIZE / 2 });
    assert_eq!(rules(&[first.clone(), ignored.clone()]), []);
    assert_eq!(rules(&[first, ignored.clone(), ignored]), [Rule::TooManyBytes]);
}

#[test]
fn a_download_may_restart_after_the_blob_was_denied() {
    let status = Effect::Status { status: 404, code: None, message: String::new() };
    let is_denied =
        LoggedRequest { effects: vec![status], status: Some(404), ..request(Some("bytes=500000-"), 0..0, 0) };
    let first = cut(Effect::Truncate { after: SIZE / 2 });
    assert_eq!(rules(&[first.clone(), is_denied.clone(), whole()]), []);
    assert_eq!(
        rules(&[first, LoggedRequest { status: Some(503), ..is_denied }, whole()]),
        [Rule::DownloadRestarted, Rule::TooManyBytes]
    );
}

#[test]
fn a_download_may_restart_after_ten_interruptions() {
    let mut requests: Vec<LoggedRequest> = vec![cut(Effect::Truncate { after: SIZE / 2 })];
    let empty = |from: &str| LoggedRequest {
        effects: vec![Effect::Truncate { after: 0 }],
        ..request(Some(from), 500_000..SIZE, 0)
    };
    requests.extend((0..8).map(|_| empty("bytes=500000-")));
    requests.push(whole());
    assert_eq!(rules(&requests[..9]), []);
    let nine = requests
        .clone()
        .into_iter()
        .map(|request| LoggedRequest { sent: request.sent.max(1), ..request })
        .collect::<Vec<_>>();
    assert!(rules(&nine).contains(&Rule::DownloadRestarted));
}

#[test]
fn a_manifest_is_requested_once() {
    let manifest = LoggedRequest { kind: Kind::ManifestGet, ..request(None, 0..100, 100) };
    let count = |requests: &[LoggedRequest]| {
        let mut verdict = Verdict::default();
        check_manifest("a", "sha256:0", requests, &mut verdict);
        verdict.violations.len()
    };
    assert_eq!(count(std::slice::from_ref(&manifest)), 0);
    assert_eq!(count(&[manifest.clone(), manifest.clone()]), 1);
    assert_eq!(count(&[LoggedRequest { effects: vec![Effect::Corrupt { at: 1 }], ..manifest.clone() }, manifest]), 0);
}
