//! The settings of an upstream: domain ↔ protobuf.

use super::codec::{DecodeError, Record};
use super::field_types::WireField;
use crate::configuration::upstream::{ApprovedSettings, Auth, UpstreamSettings};
use crate::pb::meta::v1 as pb;

impl Record for UpstreamSettings {
    type Message = pb::UpstreamSettings;

    fn to_message(&self) -> pb::UpstreamSettings {
        pb::UpstreamSettings {
            url: self.url.to_wire(),
            name: self.name.to_wire(),
            description: self.description.to_wire(),
            credentials: self.credentials.to_wire(),
            auth_method: self.auth.method.to_wire(),
            auth_as: self.auth.account.to_wire(),
            auth_file: self.auth.file.to_wire(),
            token_host: self.token_host.to_wire(),
            ttl_ms: self.ttl.to_wire(),
            stale_if_error_ms: self.stale_if_error.to_wire(),
            on_not_found: self.on_not_found.to_wire(),
            on_error: self.on_error.to_wire(),
            fall_through: (self.fall_through != self.hardened).then_some(self.fall_through),
            rules: self.rules.to_wire(),
            owns: self.owns.to_wire(),
            ca: self.ca.to_wire(),
            stands_for: self.stands_for.to_wire(),
            host_only: self.host_only,
            stands_for_is_approved: self.approved.stands_for,
            name_is_approved: self.approved.name,
            hardened_is_approved: self.approved.hardened,
            hardened: self.hardened,
            counterparts: self.counterparts.to_wire(),
            created_for: self.created_for.to_wire(),
        }
    }

    fn from_message(m: pb::UpstreamSettings) -> Result<Self, DecodeError> {
        macro_rules! field {
            ($name:ident) => {
                WireField::from_wire(m.$name, "UpstreamSettings", stringify!($name))?
            };
        }

        Ok(Self {
            url: field!(url),
            name: field!(name),
            description: field!(description),
            credentials: field!(credentials),
            auth: Auth { method: field!(auth_method), account: field!(auth_as), file: field!(auth_file) },
            token_host: field!(token_host),
            ttl: field!(ttl_ms),
            stale_if_error: field!(stale_if_error_ms),
            on_not_found: field!(on_not_found),
            on_error: field!(on_error),
            // Earlier releases lack the field, and fell through only after hardened upstreams.
            fall_through: m.fall_through.unwrap_or(m.hardened),
            rules: field!(rules),
            owns: field!(owns),
            ca: field!(ca),
            stands_for: field!(stands_for),
            host_only: m.host_only,
            approved: ApprovedSettings {
                stands_for: m.stands_for_is_approved,
                name: m.name_is_approved,
                hardened: m.hardened_is_approved,
            },
            hardened: m.hardened,
            counterparts: field!(counterparts),
            created_for: field!(created_for),
        })
    }
}
