//! The resource `roadstead_sign_in_rule`, which gives CI jobs a group and a role by the claims of their ID tokens.

use roadstead_api::{SignInRule, SignInRuleSpec, spec, v1};

use super::admin_collection::AdminCollection;
use crate::schema::{Attribute, Schema, Type};

pub(super) const RESOURCE: AdminCollection<SignInRuleSpec, SignInRule> = AdminCollection {
    list: v1::LIST_SIGN_IN_RULES,
    show: v1::SHOW_SIGN_IN_RULE,
    create: v1::CREATE_SIGN_IN_RULE,
    replace: v1::REPLACE_SIGN_IN_RULE,
    delete: v1::DELETE_SIGN_IN_RULE,
    schema,
};

fn schema() -> Schema {
    let mut attributes = Attribute::all_of(&spec::SIGN_IN_RULE, "The ID of the sign-in rule.");
    for attribute in &mut attributes {
        // If the rule is pointed at another identity provider or group, Terraform replaces the rule instead of updating
        // it. The same apply may delete the old provider or group. Terraform would do that before an in-place update,
        // while the rule still refers to it. With a replacement, it deletes the old rule first.
        attribute.replaces = matches!(attribute.value_type, Type::Id(_));
    }
    Schema {
        name: "sign_in_rule",
        description: "Grants CI jobs a role in a group, based on the claims in their ID tokens. Requires the admin \
                      role.",
        attributes,
    }
}
