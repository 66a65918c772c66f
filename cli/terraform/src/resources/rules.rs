//! The resource `roadstead_rules`: the rules and pins of a group.

use async_trait::async_trait;
use roadstead_api::{GroupName, Rule, RuleChange, RulesSpec, spec, v1};
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::lifecycle::{Resource, Server, existing};
use crate::schema::{Attribute, Schema};
use crate::values::{Object, field, id};

pub(super) struct Rules;

fn rules(value: &Value) -> Vec<Rule> {
    serde_json::from_value(value.clone()).unwrap_or_default()
}

/// Hides the pins that were made by hand, so that Terraform does not show them as drift. Returns `actual`,
/// the rules on the server, without those that are not in the `state`. An import has no state, and keeps all.
fn without_manual(state: &Value, actual: Value) -> Value {
    let declared = rules(state);
    let is_managed =
        |rule: &Value| !state.is_array() || !rules(&json!([rule])).iter().any(|rule| rule.is_manual_beside(&declared));
    actual.as_array().into_iter().flatten().filter(|rule| is_managed(rule)).cloned().collect()
}

#[async_trait]
impl Resource for Rules {
    fn schema(&self) -> Schema {
        Schema {
            name: "rules",
            description: "A group's rules and pins, which apply to all its registries. Those of the group `default` \
                 also bind all other groups. Pins that were created outside Terraform are left unchanged.",
            attributes: vec![
                Attribute::group("The ID of the group."),
                Attribute::of(&spec::RULES, "rules").managing(without_manual),
                Attribute::id("The ID of the group."),
            ],
        }
    }

    async fn list(&self, server: &Server<'_>) -> Result<Vec<Object>, Failure> {
        let mut all = Vec::new();
        for group in server.list(v1::LIST_GROUPS).await? {
            if let Some(object) = self.read(server, id(&group, "id")).await?
                && *field(&object, "rules") != json!([])
            {
                all.push(object);
            }
        }
        Ok(all)
    }

    async fn read(&self, server: &Server<'_>, id: u64) -> Result<Option<Object>, Failure> {
        let Some(mut group) = server.get(v1::SHOW_GROUP.id(GroupName::Id(id))).await? else { return Ok(None) };
        let rules = server.call(v1::LIST_GROUP_RULES.id(GroupName::Id(id))).await?;
        group.extend([("group_id".to_owned(), id.into()), ("rules".to_owned(), json!(rules))]);
        Ok(Some(group))
    }

    /// Refuses to overwrite rules that Terraform does not know.
    async fn create(&self, server: &Server<'_>, settings: &Object) -> Result<Object, Failure> {
        let group = id(settings, "group_id");
        let stored = existing(self, server, group).await?;
        let current = rules(field(&stored, "rules"));
        if !current.iter().all(|rule| rule.is_manual_beside(&[])) {
            return Err(Failure::new(format!("group {group} already has rules; import them with the ID {group}")));
        }
        self.update(server, group, &Object::new(), settings).await
    }

    /// Also removes the pins that were declared before, and are not now.
    async fn update(&self, server: &Server<'_>, id: u64, prior: &Object, settings: &Object) -> Result<Object, Failure> {
        let current = existing(self, server, id).await?;
        let [current, before, declared] = [&current, prior, settings].map(|object| rules(field(object, "rules")));
        let dropped = current.iter().filter(|rule| rule.is_manual_beside(&declared) && !rule.is_manual_beside(&before));
        let remove = dropped.map(Rule::to_string).collect();

        let change = RuleChange { declared: RulesSpec { rules: Some(declared) }, add: Vec::new(), remove };
        server.call(v1::CHANGE_GROUP_RULES.id(GroupName::Id(id)).fields(&change)).await?;
        existing(self, server, id).await
    }

    async fn delete(&self, server: &Server<'_>, id: u64, prior: &Object) -> Result<(), Failure> {
        if self.read(server, id).await?.is_some() {
            self.update(server, id, prior, &Object::new()).await?;
        }
        Ok(())
    }
}
