//! Outcomes of commands, and the changes that they cause: domain ↔ protobuf. Only sent, never stored.

use super::codec::{DecodeError, Record};
use super::field_types::WireField;
use crate::metadata::outcome::{Changed, CompletionResult, Outcome, WatchEvent};
use crate::metadata::refusal::Refusal;
use crate::pb::meta::v1 as pb;
use crate::pb::meta::v1::change::Kind;
use crate::pb::meta::v1::outcome::Outcome as Pb;

/// Expands to the protobuf enum value for a `Refusal` variant. The first identifier is used: both `kind!(A)` and
/// `kind!(A B)` give `pb::refusal::Kind::A`. So a caller can put an optional override before the variant's name.
macro_rules! kind {
    ($kind:ident $($refusal:ident)?) => {
        pb::refusal::Kind::$kind
    };
}

/// Implements [`Record`] for [`Refusal`] from a list of its variants. Write `Variant as Name` if the protobuf enum
/// value has a different name than the variant.
macro_rules! refusals {
    ($($refusal:ident $(($subject:ident))? $(as $kind:ident)?,)*) => {
        impl Record for Refusal {
            type Message = pb::Refusal;

            fn to_message(&self) -> pb::Refusal {
                let mut m = pb::Refusal::default();
                match self {
                    $(Self::$refusal $(($subject))? => {
                        m.kind = i32::from(kind!($($kind)? $refusal));
                        $(m.subject = WireField::to_wire($subject);)?
                    })*
                }
                m
            }

            fn from_message(m: pb::Refusal) -> Result<Self, DecodeError> {
                match pb::refusal::Kind::try_from(m.kind) {
                    $(Ok(kind!($($kind)? $refusal)) => {
                        $(let $subject = WireField::from_wire(m.subject, "Refusal", "subject")?;)?
                        Ok(Self::$refusal $(($subject))?)
                    })*
                    Ok(pb::refusal::Kind::Unspecified) | Err(_) => Err(DecodeError::field("Refusal", "kind")),
                }
            }
        }
    };
}

refusals! {
    NoUpstream(id),
    NoGroup(id),
    NoSession,
    LeaseLost,
    EpochChanged,
    NotFetched,
    TooManyUpstreams(limit),
    NoGroupPath,
    NoRegistry(id),
    NoLink(id),
    OtherGroup(id),
    NameTaken,
    DuplicateUpstream(id) as Twin,
    AlreadyLinked,
    InvalidPosition as NoPosition,
    TooManyRegistries(limit),
    Changed,
    NoIdentityProvider(id),
    NoSignInRule(id),
    TooManyIdentityProviders(limit),
    TooManySignInRules(limit),
    GroupFull(limit),
    ConfigurationFull(limit),
    OpensSharedUpstream(id),
    OpenElsewhere(id),
    NoToken(id),
    NoSigningKey(id),
    NoCleanupPolicy(group),
    PathTaken,
    PrefixInUse(id),
    PrefixReserved,
    FirstGroup,
    HasRegistries,
    HasUpstreams,
    HasTokens,
    HasJobRules,
    TokenTaken,
    FormerAdminToken,
    HasCleanupPolicy(group),
    NoCheckRun,
    TooManyDigests(limit),
    AutomaticUpstream(id),
    TooManyHostsOfClient(limit),
    TooManyHostsOfGroup(limit),
    TooManyHosts(limit),
}

variant_by_variant! {
    Result<Outcome, Refusal> => outcome::Outcome in Outcome.outcome;
    messages {
        [Ok(Outcome::Done)] = Done {},
        [Ok(Outcome::Bootstrapped { created })] = Bootstrapped { created },
        [Ok(Outcome::RegistryCreated { registry, group })] = RegistryCreated { registry, group },
        [Ok(Outcome::UpstreamCreated { upstream, link, position })] = UpstreamCreated { upstream, link, position },
        [Ok(Outcome::Linked { link, position })] = Linked { link, position },
        [Ok(Outcome::InvalidatedDropped { entries, is_complete: complete })] = InvalidatedDropped { entries, complete },
        [Ok(Outcome::Swept { rows, is_complete: complete })] = Swept { rows, complete },
        [Ok(Outcome::RecordsMigrated { is_complete })] = RecordsMigrated { is_complete },
        [Ok(Outcome::SourcesDerived { is_complete })] = SourcesDerived { is_complete },
        [Ok(Outcome::UnusedDropped { next })] = UnusedDropped { next },
    }
    values {
        [Ok(Outcome::GroupCreated(id))] = GroupCreated(id),
        [Ok(Outcome::UnlinkedUpstreamCreated(id))] = UnlinkedUpstreamCreated(id),
        [Ok(Outcome::UpstreamExpired(is_removed))] = UpstreamExpired(is_removed),
        [Ok(Outcome::TokenCreated(id))] = TokenCreated(id),
        [Ok(Outcome::SigningKeyAdded(id))] = SigningKeyAdded(id),
        [Ok(Outcome::IdentityProviderPut(id))] = IdentityProviderPut(id),
        [Ok(Outcome::SignInRulePut(id))] = SignInRulePut(id),
        [Ok(Outcome::SessionOpened(id))] = SessionOpened(id),
        [Ok(Outcome::Acquired(acquired))] = Acquired(acquired),
        [Ok(Outcome::Evicted(evicted))] = Evicted(evicted),
        [Ok(Outcome::CheckClaimed(run))] = CheckClaimed(run),
        [Ok(Outcome::ResultsVoided(voided))] = ResultsVoided(voided),
        [Err(refusal)] = Refused(refusal),
    }
    to {
        Ok(Outcome::Committed(outcomes)) => {
            let message = |outcome: &Outcome| Ok::<_, Refusal>(outcome.clone()).to_message();
            Pb::Committed(pb::Committed { outcomes: outcomes.iter().map(message).collect() })
        }
        Ok(Outcome::Completed(CompletionResult::Outdated)) => {
            Pb::Recorded(pb::Recorded { outdated: true, location: None })
        }
        Ok(Outcome::Completed(CompletionResult::Live(location))) => {
            Pb::Recorded(pb::Recorded { outdated: false, location: location.to_wire() })
        }
    }
    from {
        Pb::Committed(m) => {
            let outcome = |message| {
                Result::<Outcome, Refusal>::from_message(message)?.map_err(|_| DecodeError::field("Committed", "outcomes"))
            };
            Ok(Outcome::Committed(m.outcomes.into_iter().map(outcome).collect::<Result<_, _>>()?))
        }
        Pb::Recorded(m) if m.outdated => Ok(Outcome::Completed(CompletionResult::Outdated)),
        Pb::Recorded(m) => {
            Ok(Outcome::Completed(CompletionResult::Live(WireField::from_wire(m.location, "Recorded", "location")?)))
        }
    }
}

variant_by_variant! {
    WatchEvent => watch_event::Event in WatchEvent.event;
    values {
        [WatchEvent::Progress(revision)] = Progress(revision),
        [WatchEvent::Changed(change)] = Change(change),
    }
}

variant_by_variant! {
    Changed => change::Kind;
    messages {
        [Changed::Configuration] = Configuration as ConfigurationChanged {},
        [Changed::Image { group, name }] = Image as ImageChanged { group, name },
        [Changed::Tag(entry, row)] = Tag as TagChanged { entry, row },
    }
    values {
        [Changed::Purged(entry)] = Purged(entry),
        [Changed::Passes(change)] = Passes(change),
    }
    to {
        Changed::Evicted(entries) => Kind::Evicted(pb::EntriesEvicted { entries: entries.to_wire(), source: None }),
        Changed::Source(key, source) => {
            let source = Some(pb::SourceChanged { key: key.to_wire(), source: source.to_wire() });
            Kind::Evicted(pb::EntriesEvicted { entries: Vec::new(), source })
        }
    }
    from {
        Kind::Evicted(pb::EntriesEvicted { source: Some(m), .. }) => Changed::Source(
            WireField::from_wire(m.key, "SourceChanged", "key")?,
            WireField::from_wire(m.source, "SourceChanged", "source")?,
        ),
        Kind::Evicted(m) => Changed::Evicted(WireField::from_wire(m.entries, "EntriesEvicted", "entries")?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::source::SourceKey;
    use crate::configuration::registry::RegistryId;

    #[test]
    fn a_changed_source_has_a_kind_that_gateways_of_the_previous_release_know() {
        let key = SourceKey { registry: RegistryId(1), repository: "library/alpine".parse().unwrap() };
        let sent: Kind = Changed::Source(key, None).to_wire();

        let Kind::Evicted(pb::EntriesEvicted { entries, source }) = sent else { panic!("{sent:?}") };
        assert!(entries.is_empty() && source.is_some());
    }
}
