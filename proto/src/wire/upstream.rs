//! Upstreams with their settings and credentials: domain ↔ protobuf.

use std::time::Duration;

use super::codec::{DecodeError, Record};
use super::fields::{credential_from, millis};
use super::rule::{rules_from, rules_to};
use crate::configuration::counterpart::CounterpartExceptions;
use crate::configuration::registry::{GroupId, UpstreamId};
use crate::configuration::rule::OwnedImages;
use crate::configuration::secret::SealedSecret;
use crate::configuration::upstream::{
    ApprovedSettings, Auth, Credentials, OnError, OnNotFound, Rotation, Upstream, UpstreamSettings,
};
use crate::epoch::{Epoch, Revision};
use crate::image::namespace::Namespace;
use crate::pb::meta::v1 as pb;
use crate::time::Timestamp;

impl Record for SealedSecret {
    type Message = pb::SealedSecret;

    fn to_message(&self) -> pb::SealedSecret {
        pb::SealedSecret {
            key_id: self.key_id.to_vec(),
            nonce: self.nonce.to_vec(),
            ciphertext: self.ciphertext.clone(),
        }
    }

    fn from_message(m: pb::SealedSecret) -> Result<Self, DecodeError> {
        Ok(Self {
            key_id: m.key_id.try_into().map_err(|_| DecodeError::field("SealedSecret", "key_id"))?,
            nonce: m.nonce.try_into().map_err(|_| DecodeError::field("SealedSecret", "nonce"))?,
            ciphertext: m.ciphertext,
        })
    }
}

impl Record for Credentials {
    type Message = pb::Credentials;

    fn to_message(&self) -> pb::Credentials {
        pb::Credentials {
            username: self.username.clone(),
            password: Some(self.password.to_message()),
            id: self.id.0.to_vec(),
            former_ids: self.former_ids.iter().map(|id| id.0.to_vec()).collect(),
            rotation: self.rotation.map(|Rotation { at, revision }| pb::Rotation { at: at.0, revision: revision.0 }),
        }
    }

    fn from_message(m: pb::Credentials) -> Result<Self, DecodeError> {
        let password = m.password.ok_or(DecodeError::field("Credentials", "password"))?;
        Ok(Self {
            username: m.username,
            password: SealedSecret::from_message(password)?,
            id: credential_from(&m.id, "Credentials")?,
            former_ids: m.former_ids.iter().map(|id| credential_from(id, "Credentials")).collect::<Result<_, _>>()?,
            rotation: m.rotation.map(|m| Rotation { at: Timestamp(m.at), revision: Revision(m.revision) }),
        })
    }
}

impl Record for UpstreamSettings {
    type Message = pb::UpstreamSettings;

    fn to_message(&self) -> pb::UpstreamSettings {
        pb::UpstreamSettings {
            url: self.url.as_str().to_owned(),
            name: self.name.clone(),
            description: self.description.clone(),
            credentials: self.credentials.as_ref().map(Record::to_message),
            token_host: self.token_host.as_ref().map(ToString::to_string),
            validity_ms: millis(self.validity),
            stale_if_error_ms: millis(self.stale_if_error),
            on_not_found: match self.on_not_found {
                OnNotFound::Stale => pb::OnNotFound::Stale.into(),
                OnNotFound::Gone => pb::OnNotFound::Gone.into(),
            },
            on_error: match self.on_error {
                OnError::Stop => pb::OnError::Stop.into(),
                OnError::Next => pb::OnError::Next.into(),
            },
            rules: rules_to(&self.rules),
            owns: self.owns.patterns().iter().map(|pattern| pattern.as_str().to_owned()).collect(),
            ca: self.ca.as_deref().map(str::to_owned),
            stands_for: self.stands_for.as_ref().map(ToString::to_string),
            stands_for_is_approved: self.approved.stands_for,
            hardened_is_approved: self.approved.hardened,
            hardened: self.hardened,
            host_only: self.host_only,
            auth_method: self.auth.method.into(),
            auth_as: self.auth.account.clone(),
            auth_file: self.auth.file.clone(),
            counterparts: self.counterparts.texts(),
        }
    }

    fn from_message(m: pb::UpstreamSettings) -> Result<Self, DecodeError> {
        const NAME: &str = "UpstreamSettings";
        Ok(Self {
            url: m.url.parse().map_err(|_| DecodeError::field(NAME, "url"))?,
            name: m.name,
            description: m.description,
            credentials: m.credentials.map(Credentials::from_message).transpose()?,
            token_host: Namespace::optional(&m.token_host.unwrap_or_default())
                .map_err(|_| DecodeError::field(NAME, "token_host"))?,
            validity: Duration::from_millis(m.validity_ms),
            stale_if_error: Duration::from_millis(m.stale_if_error_ms),
            on_not_found: match pb::OnNotFound::try_from(m.on_not_found) {
                Ok(pb::OnNotFound::Stale) => OnNotFound::Stale,
                Ok(pb::OnNotFound::Gone) => OnNotFound::Gone,
                Err(_) => return Err(DecodeError::field(NAME, "on_not_found")),
            },
            on_error: match pb::OnError::try_from(m.on_error) {
                Ok(pb::OnError::Stop) => OnError::Stop,
                Ok(pb::OnError::Next) => OnError::Next,
                Err(_) => return Err(DecodeError::field(NAME, "on_error")),
            },
            rules: rules_from(m.rules)?,
            owns: OwnedImages::parse(&m.owns).map_err(|_| DecodeError::field(NAME, "owns"))?,
            ca: m.ca.map(Into::into),
            stands_for: m
                .stands_for
                .map(|name| name.parse())
                .transpose()
                .map_err(|_| DecodeError::field(NAME, "stands_for"))?,
            approved: ApprovedSettings { stands_for: m.stands_for_is_approved, hardened: m.hardened_is_approved },
            hardened: m.hardened,
            host_only: m.host_only,
            auth: Auth {
                method: m.auth_method.try_into().map_err(|_| DecodeError::field(NAME, "auth_method"))?,
                account: m.auth_as,
                file: m.auth_file,
            },
            counterparts: CounterpartExceptions::parse(&m.counterparts)
                .map_err(|_| DecodeError::field(NAME, "counterparts"))?,
        })
    }
}

impl Record for Upstream {
    type Message = pb::Upstream;

    fn to_message(&self) -> pb::Upstream {
        pb::Upstream {
            id: self.id.0,
            group: self.group.0,
            settings: Some(self.settings.to_message()),
            epoch: self.epoch.0,
            created_at: self.created_at.0,
            updated_at: self.updated_at.0,
        }
    }

    fn from_message(m: pb::Upstream) -> Result<Self, DecodeError> {
        let settings = m.settings.ok_or(DecodeError::field("Upstream", "settings"))?;
        Ok(Self {
            id: UpstreamId(m.id),
            group: GroupId(m.group),
            settings: UpstreamSettings::from_message(settings)?,
            epoch: Epoch(m.epoch),
            created_at: Timestamp(m.created_at),
            updated_at: Timestamp(m.updated_at),
        })
    }
}
