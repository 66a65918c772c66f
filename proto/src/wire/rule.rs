//! Rules: domain ↔ protobuf.

use super::codec::{DecodeError, Record};
use super::field_types::WireField;
use crate::configuration::rule::{Effect, RegistryRules, Rule, Rules};
use crate::pb::meta::v1 as pb;

const EFFECTS: [(Effect, pb::Effect); Effect::ALL.len()] = [
    (Effect::Allow, pb::Effect::Allow),
    (Effect::Deny, pb::Effect::Deny),
    (Effect::Warn, pb::Effect::Warn),
    (Effect::Replace, pb::Effect::Replace),
    (Effect::Pin, pb::Effect::Pin),
    (Effect::Cooldown, pb::Effect::Cooldown),
    (Effect::Release, pb::Effect::Release),
];

impl WireField<i32> for Effect {
    fn to_wire(&self) -> i32 {
        EFFECTS.iter().find(|(effect, _)| effect == self).expect("all effects are listed").1.into()
    }

    fn from_wire(wire: i32, message: &'static str, field: &'static str) -> Result<Self, DecodeError> {
        let found = EFFECTS.iter().find(|(_, number)| i32::from(*number) == wire);
        found.map(|(effect, _)| *effect).ok_or(DecodeError::field(message, field))
    }
}

impl WireField<Vec<pb::Rule>> for RegistryRules {
    fn to_wire(&self) -> Vec<pb::Rule> {
        self.to_vec().to_wire()
    }

    fn from_wire(wire: Vec<pb::Rule>, message: &'static str, field: &'static str) -> Result<Self, DecodeError> {
        Self::new(WireField::from_wire(wire, message, field)?).map_err(|_| DecodeError::field(message, field))
    }
}

pub(super) fn rules_to(rules: &Rules) -> Vec<pb::Rule> {
    rules.as_slice().iter().map(Record::to_message).collect()
}

pub(super) fn rules_from(rules: Vec<pb::Rule>) -> Result<Rules, DecodeError> {
    let rules = rules.into_iter().map(Rule::from_message).collect::<Result<_, _>>()?;
    Rules::new(rules).map_err(|_| DecodeError::field("UpstreamSettings", "rules"))
}
