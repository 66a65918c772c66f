//! `roadstead_claim_rule`.

use roadstead_api::{ClaimRule, ClaimRuleFields, Role, v1};

use super::admin_collection::AdminCollection;
use crate::schema::{Attribute, Schema, Type};

pub(super) const RESOURCE: AdminCollection<ClaimRuleFields, ClaimRule> = AdminCollection {
    list: v1::LIST_CLAIM_RULES,
    show: v1::SHOW_CLAIM_RULE,
    create: v1::CREATE_CLAIM_RULE,
    replace: v1::REPLACE_CLAIM_RULE,
    delete: v1::DELETE_CLAIM_RULE,
    schema,
};

fn schema() -> Schema {
    Schema {
        name: "claim_rule",
        description: "Gives CI jobs a group and a role, by the claims of their ID tokens. Needs the role admin.",
        attributes: vec![
            // Terraform deletes a provider or a group before it updates a rule that named it. It deletes a replaced rule first.
            Attribute::required("provider_id", Type::Id("identity_provider"), "The identity provider of the tokens.")
                .replaces(),
            Attribute::required("group_id", Type::Id("group"), "The group of the jobs.").replaces(),
            Attribute::required("role", Type::one_of(Role::ALL, Role::name), "The role of the jobs."),
            Attribute::required(
                "claims",
                Type::Map,
                "The claims that a token must have: 1 to 20 names, with a pattern of the value for each.",
            ),
            Attribute::id("The ID of the claim rule."),
        ],
    }
}
