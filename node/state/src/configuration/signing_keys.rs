//! Keys that sign issued JWTs.

use roadstead_proto::configuration::registry::SigningKeyId;
use roadstead_proto::configuration::secret::SealedSecret;
use roadstead_proto::configuration::token::SigningKey;
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;

use crate::{ApplyError, Context};

pub(crate) fn add(
    context: &mut Context<'_>,
    sealed: &SealedSecret,
    public: [u8; 32],
    newest: Option<SigningKeyId>,
) -> Result<Outcome, ApplyError> {
    let keys: Vec<SigningKey> = context.all()?;
    if keys.iter().map(|key| key.id).max() != newest {
        return Err(Refusal::Changed.into());
    }

    let now = context.counters.now;
    let is_expired = |key: &&SigningKey| key.retired_at.is_some_and(|at| at.after(limits::SIGNING_KEY_KEPT) < now);
    for key in keys.iter().filter(is_expired) {
        context.delete::<SigningKey>(key.id)?;
    }

    context.counters.last_signing_key += 1;
    let id = SigningKeyId(context.counters.last_signing_key);
    let key = SigningKey { id, sealed: sealed.clone(), public, created_at: now, retired_at: None };
    context.store_change(&key)?;
    Ok(Outcome::SigningKeyAdded(id))
}

fn key(context: &Context<'_>, id: SigningKeyId) -> Result<SigningKey, ApplyError> {
    Ok(context.find(id)?.ok_or(Refusal::NoSigningKey(id))?)
}

pub(crate) fn retire(context: &mut Context<'_>, id: SigningKeyId) -> Result<Outcome, ApplyError> {
    let mut key = key(context, id)?;
    if key.retired_at.is_none_or(|at| at > context.counters.now) {
        key.retired_at = Some(context.counters.now);
        context.store_change(&key)?;
    }
    Ok(Outcome::Done)
}

pub(crate) fn reseal(
    context: &mut Context<'_>,
    id: SigningKeyId,
    sealed: &SealedSecret,
) -> Result<Outcome, ApplyError> {
    let key = SigningKey { sealed: sealed.clone(), ..key(context, id)? };
    context.store_change(&key)?;
    Ok(Outcome::Done)
}
