//! The active faults, and their effect on one request.

use std::time::Duration;

use parking_lot::Mutex;

use crate::registry::{Effect, Fault, Kind};

/// How a body ends prematurely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    Truncate,
    Reset,
    Hang,
}

/// What is sent instead of the regular answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Replacement {
    Status(u16, Option<String>, String),
    Redirect(u16, String),
    Garbage,
}

/// The `ETag` of a manifest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Etag {
    #[default]
    Digest,
    Opaque,
    Missing,
}

/// The combined effect of all faults on one request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) latency: Option<Duration>,
    pub(crate) hold: bool,
    pub(crate) disconnect: bool,
    pub(crate) replacement: Option<Replacement>,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) corrupt: Option<u64>,
    pub(crate) cut: Option<(u64, Cut)>,
    pub(crate) ignore_range: bool,
    pub(super) omit_digest: bool,
    pub(super) chunked: bool,
    pub(crate) strict_accept: bool,
    pub(crate) bandwidth: Option<u64>,
    pub(super) endless: bool,
    pub(crate) expire_redirects: Option<u64>,
    pub(crate) expire_tokens: Option<u64>,
    pub(crate) wrong_length: Option<i64>,
    pub(super) wrong_range: Option<i64>,
    pub(super) wrong_digest: bool,
    pub(crate) etag: Etag,
    pub(crate) cold_head: bool,
}

impl Plan {
    pub(crate) fn add(&mut self, effect: &Effect) {
        match effect {
            Effect::Latency { millis } => set_if_none(&mut self.latency, Duration::from_millis(*millis)),
            Effect::Hold => self.hold = true,
            Effect::Disconnect => self.disconnect = true,
            Effect::Status { status, code, message } => {
                set_if_none(&mut self.replacement, Replacement::Status(*status, code.clone(), message.clone()));
            }
            Effect::RedirectTo { location, status } => {
                set_if_none(&mut self.replacement, Replacement::Redirect(*status, location.clone()));
            }
            Effect::Garbage => set_if_none(&mut self.replacement, Replacement::Garbage),
            Effect::Headers { headers } => self.headers.extend(headers.iter().cloned()),
            Effect::Corrupt { at } => set_if_none(&mut self.corrupt, *at),
            Effect::Truncate { after } => set_if_none(&mut self.cut, (*after, Cut::Truncate)),
            Effect::Reset { after } => set_if_none(&mut self.cut, (*after, Cut::Reset)),
            Effect::Hang { after } => set_if_none(&mut self.cut, (*after, Cut::Hang)),
            Effect::Bandwidth { bytes_per_second } => set_if_none(&mut self.bandwidth, *bytes_per_second),
            Effect::Endless => self.endless = true,
            Effect::ExpireRedirects { after } => set_if_none(&mut self.expire_redirects, *after),
            Effect::ExpireTokens { after } => set_if_none(&mut self.expire_tokens, *after),
            Effect::WrongLength { by } => set_if_none(&mut self.wrong_length, *by),
            Effect::WrongRange { by } => set_if_none(&mut self.wrong_range, *by),
            Effect::WrongDigest => self.wrong_digest = true,
            Effect::OmitEtag => self.tag(Etag::Missing),
            Effect::OpaqueEtag => self.tag(Etag::Opaque),
            Effect::ColdHead => self.cold_head = true,
            Effect::IgnoreRange => self.ignore_range = true,
            Effect::OmitDigest => self.omit_digest = true,
            Effect::Chunked => self.chunked = true,
            Effect::StrictAccept => self.strict_accept = true,
        }
    }

    fn tag(&mut self, etag: Etag) {
        if self.etag == Etag::Digest {
            self.etag = etag;
        }
    }
}

/// Keeps a value that is already set, so that the first of two contradicting faults wins.
fn set_if_none<T>(option: &mut Option<T>, value: T) {
    option.get_or_insert(value);
}

/// The active faults, each with the number of requests that matched it.
#[derive(Debug, Default)]
pub(crate) struct ActiveFaults {
    faults: Mutex<Vec<(Fault, u64)>>,
}

impl ActiveFaults {
    pub(crate) fn new(faults: Vec<Fault>) -> Self {
        let active = Self::default();
        active.set(faults);
        active
    }

    /// Replaces all faults. Each new fault starts with zero matched requests.
    pub(crate) fn set(&self, faults: Vec<Fault>) {
        *self.faults.lock() = faults.into_iter().map(|fault| (fault, 0)).collect();
    }

    pub(crate) fn add(&self, fault: Fault) {
        self.faults.lock().push((fault, 0));
    }

    /// How often a fault has affected a request.
    pub(crate) fn applied(&self) -> u64 {
        let mut applied = 0;
        for (salt, (fault, matched)) in (0..).zip(self.faults.lock().iter()) {
            applied += (1..=*matched).filter(|request| fault.strikes(*request, salt)).count() as u64;
        }
        applied
    }

    /// Adds the effects of the faults that apply to this request to `plan`. Each matching fault counts the request, for
    /// its `skip` and `times`.
    pub(crate) fn add_to(&self, plan: &mut Plan, kind: Kind, repository: Option<&str>, reference: Option<&str>) {
        for (salt, (fault, matched)) in (0..).zip(self.faults.lock().iter_mut()) {
            if !fault.matches(kind, repository, reference) {
                continue;
            }

            *matched += 1;
            if fault.strikes(*matched, salt) {
                plan.add(&fault.effect);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl ActiveFaults {
        fn plan(&self, kind: Kind, repository: Option<&str>, reference: Option<&str>) -> Plan {
            let mut plan = Plan::default();
            self.add_to(&mut plan, kind, repository, reference);
            plan
        }
    }

    #[test]
    fn a_fault_skips_requests_and_then_affects_a_number_of_them() {
        let faults = ActiveFaults::new(vec![Fault::new(Effect::Chunked).on(Kind::BlobGet).skip(1).times(2)]);
        let affected: Vec<bool> = (0..5).map(|_| faults.plan(Kind::BlobGet, None, None).chunked).collect();
        assert_eq!(affected, [false, true, true, false, false]);
        assert_eq!(faults.applied(), 2);
        assert!(!faults.plan(Kind::Ping, None, None).chunked);
    }

    #[test]
    fn occasional_faults_strike_their_share_of_requests_independently() {
        let occasional = |effect| Fault { one_in: std::num::NonZeroU64::new(20), ..Fault::new(effect) };
        let faults = ActiveFaults::new(vec![occasional(Effect::Chunked), occasional(Effect::Hold)]);

        let plans: Vec<Plan> = (0..10_000).map(|_| faults.plan(Kind::Ping, None, None)).collect();

        let chunked = plans.iter().filter(|plan| plan.chunked).count();
        let both = plans.iter().filter(|plan| plan.chunked && plan.hold).count();
        assert!((400..600).contains(&chunked), "{chunked}");
        assert!((5..60).contains(&both), "{both}");
    }

    #[test]
    fn a_fault_only_affects_matching_requests() {
        let faults = ActiveFaults::new(vec![Fault::new(Effect::Hold).on_manifests().in_repository("a/b").of("1")]);
        let holds = |kind, repository, reference| faults.plan(kind, Some(repository), Some(reference)).hold;
        assert!(holds(Kind::ManifestGet, "a/b", "1"));
        assert!(holds(Kind::ManifestHead, "a/b", "1"));
        assert!(!holds(Kind::BlobGet, "a/b", "1"));
        assert!(!holds(Kind::ManifestGet, "a/c", "1"));
        assert!(!holds(Kind::ManifestGet, "a/b", "2"));
    }

    #[test]
    fn the_first_of_two_contradicting_faults_takes_effect() {
        let faults = ActiveFaults::new(vec![
            Fault::new(Effect::Hang { after: 1 }).times(1),
            Fault::new(Effect::Reset { after: 2 }),
        ]);
        assert_eq!(faults.plan(Kind::BlobGet, None, None).cut, Some((1, Cut::Hang)));
        assert_eq!(faults.plan(Kind::BlobGet, None, None).cut, Some((2, Cut::Reset)));
    }
}
