//! The resource `roadstead_token`: an access token for pulls and for the management API.

use async_trait::async_trait;
use roadstead_api::error::ApiErrorCode;
use roadstead_api::{Role, Time, TokenSpec, spec, v1};
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::configuration::registry::GroupId;
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::lifecycle::{Creation, Resource, Server};
use crate::schema::{Attribute, Schema, Type};
use crate::state::Origin;
use crate::values::{Object, Values, field};

pub(super) struct Token;

const TAKEN: &str = "has already been taken by a current or revoked token, and a secret works for one token only. \
                     Replacing a token revokes its secret. Set a new value and give it to the token's clients, or undo \
                     the change that replaces the token.";
const MAY_BE_THE_SAME: &str = "is not known until the apply, so it may be the secret that Terraform would revoke first. \
                               To rotate the token, change `token_wo_version` instead of replacing the resource, and \
                               run `terraform untaint` if it is tainted. To give it another address, add a `moved` block.";
const NAME_TAKEN: &str = "has already been taken by another token of the group. Choose another name, or revoke that token \
                          in an earlier run.";

/// Ignores an expiry time that the server has chosen. It would otherwise show as drift, and every apply would replace
/// the token.
fn configured_expiry(in_state: &Value, on_server: Value) -> Value {
    if in_state.is_null() { Value::Null } else { on_server }
}

/// Adds `never_expires`, which the API reports as a null `expires_at`, and `all_groups`, which it omits if it is false.
fn with_flags(mut token: Object) -> Object {
    let never_expires = field(&token, "expires_at").is_null();
    token.insert("never_expires".to_owned(), never_expires.into());
    token.entry("all_groups".to_owned()).or_insert(false.into());
    token
}

/// The valid token with the configured group and name. Creating another one only works if the same run revokes it.
async fn namesake(server: &Server<'_>, config: &Object) -> Result<Option<Object>, Failure> {
    let mut valid = Token.list(server).await?.into_iter().filter(|token| !has_expired(token));
    Ok(valid.find(|token| ["group_id", "name"].iter().all(|name| field(token, name) == field(config, name))))
}

fn has_expired(token: &Object) -> bool {
    field(token, "expires_at").as_str().and_then(Time::parse).is_some_and(|at| at <= SystemClock.now())
}

#[async_trait]
impl Resource for Token {
    fn schema(&self) -> Schema {
        Schema {
            name: "token",
            description: "A token for pulls and for the API. Requires the admin role. Set `token_wo` to keep the \
                          secret out of the state. Otherwise, the server generates a secret, which is stored in the \
                          state.",
            attributes: vec![
                Attribute::group("The ID of the group that the token can access."),
                Attribute::of(&spec::TOKEN, "name").replaces(),
                Attribute::of(&spec::TOKEN, "role").default(Role::Reader.name()).replaces(),
                Attribute::of(&spec::TOKEN, "check").replaces(),
                Attribute::of(&spec::TOKEN, "all_groups").default(false).replaces(),
                Attribute::of(&spec::TOKEN, "expires_at").managing(configured_expiry).replaces(),
                Attribute::of(&spec::TOKEN, "never_expires").default(false).replaces(),
                Attribute::write_only(
                    "token_wo",
                    "The secret: `rst_` followed by 32 to 128 random letters and digits. It is sent only when the \
                     token is created. A secret works for one token only, so every replacement needs a new one.",
                )
                .parser(|token| TokenSpec::check_value(token.as_str().unwrap_or_default()).map(|()| token.clone())),
                Attribute::optional(
                    "token_wo_version",
                    Type::Number,
                    "Change this number, together with `token_wo`, to revoke the token and create a new one.",
                )
                .replaces(),
                Attribute::computed(
                    "token",
                    Type::Text,
                    "The secret that the server generated. Null if `token_wo` is set, and after an import.",
                )
                .sensitive(),
                Attribute::id("The ID of the token."),
            ],
        }
    }

    fn is_for_admins(&self) -> bool {
        true
    }

    async fn read(&self, server: &Server<'_>, id: u64) -> Result<Option<Object>, Failure> {
        Ok(server.get(v1::SHOW_TOKEN.id(id)).await?.map(with_flags))
    }

    /// Fails the plan if it would create a token whose attributes contradict each other. The server would reject the
    /// token too, but only during the apply. By then, Terraform may already have revoked the old token.
    fn check_plan(&self, prior: Option<&Object>, planned: &Values, _config: &Values) -> Result<(), Failure> {
        let expires_at = field(&planned.known, "expires_at").as_str().and_then(Time::parse);
        if expires_at.is_some() && field(&planned.known, "never_expires").as_bool() == Some(true) {
            return Err(Failure::invalid("never_expires", "cannot be combined with an expiry time"));
        }

        let role = field(&planned.known, "role").as_str();
        if !field(&planned.known, "check").is_null() && role.is_some_and(|role| role != Role::Reader.name()) {
            return Err(Failure::invalid("role", "must be reader for a worker token"));
        }

        if field(&planned.known, "all_groups").as_bool() == Some(true) {
            if field(&planned.known, "check").is_null() && !planned.unknown.contains_key("check") {
                return Err(Failure::invalid("all_groups", "is only for a worker token, which needs a check"));
            }
            if field(&planned.known, "group_id").as_u64().is_some_and(|id| id != GroupId::COMPANY.0) {
                return Err(Failure::invalid("all_groups", "is only for a token of the group `default`"));
            }
        }

        if prior.is_none() && has_expired(&planned.known) {
            return Err(Failure::invalid("expires_at", "must be in the future"));
        }
        Ok(())
    }

    fn is_replaced_in_update(&self, config: &Values) -> bool {
        config.has("token_wo")
    }

    /// Fails if the name or the secret is taken, or if nobody can know that before Terraform revokes a token.
    async fn check_creation(
        &self,
        server: &Server<'_>,
        creation: Creation,
        replaced: &Origin,
        config: &Values,
    ) -> Result<(), Failure> {
        if creation != Creation::New
            && namesake(server, &config.known).await?.is_some_and(|token| !replaced.describes(&token))
        {
            return Err(Failure::invalid("name", NAME_TAKEN));
        }

        if config.unknown.contains_key("token_wo") {
            let revokes_first = match creation {
                Creation::New => namesake(server, &config.known).await.is_ok_and(|token| token.is_some()),
                Creation::Replacement => true,
                Creation::InUpdate => false,
            };
            return if revokes_first { Err(Failure::invalid("token_wo", MAY_BE_THE_SAME)) } else { Ok(()) };
        }

        let Some(secret) = field(&config.known, "token_wo").as_str() else { return Ok(()) };
        match server.call(v1::CHECK_SECRET.unchecked_fields(json!({ "token": secret }))).await {
            Err(error) if error.is_refused_with(ApiErrorCode::AlreadyExists) => {
                Err(Failure::invalid("token_wo", TAKEN))
            }
            // The same run may create the server, or the plan may be made with a weaker token than the apply.
            Err(_) if creation == Creation::New => Ok(()),
            checked => Ok(checked?),
        }
    }

    async fn list(&self, server: &Server<'_>) -> Result<Vec<Object>, Failure> {
        Ok(server.list(v1::LIST_TOKENS.unfiltered()).await?.into_iter().map(with_flags).collect())
    }

    async fn create(&self, server: &Server<'_>, settings: &Object) -> Result<Object, Failure> {
        let fields = json!({
            "group_id": settings["group_id"],
            "name": settings["name"],
            "role": settings["role"],
            "check": settings["check"],
            "all_groups": settings["all_groups"],
            "expires_at": settings["expires_at"],
            "never_expires": settings["never_expires"],
            "token": settings["token_wo"],
        });
        let mut created = server.send(v1::CREATE_TOKEN.unchecked_fields(fields)).await?;
        if !settings["token_wo"].is_null() {
            created.remove("token");
        }
        Ok(created)
    }

    async fn delete(&self, server: &Server<'_>, id: u64, _: &Object) -> Result<(), Failure> {
        server.delete(v1::REVOKE_TOKEN.id(id)).await
    }
}
