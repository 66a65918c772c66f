//! What the pages offer for the recalls, releases and holds of the company, which bind every group. This only decides what
//! a page offers; the API enforces it.
//!
//! The *author* of a decision or a hold is the group that made it, or `None` if it was made for all groups.

use roadstead_api::{DecisionKind, DigestDecision};
use roadstead_proto::configuration::registry::GroupId;

use crate::visit::Visit;

pub const COMPANY: u64 = GroupId::COMPANY.0;

/// Whether `group` has a decision or a hold of this author from the company.
pub fn is_inherited(author: Option<u64>, group: u64) -> bool {
    group != COMPANY && author.is_none_or(|author| author == COMPANY)
}

/// Whether a decision or a hold of this author reaches beyond one group.
pub fn is_for_all_groups(visit: &Visit, author: Option<u64>) -> bool {
    author.is_none_or(|author| visit.binds_others(author))
}

/// Whether the visitor may undo a recall of this author, or end its hold.
pub fn may_lift(visit: &Visit, author: Option<u64>) -> bool {
    author.map_or(visit.is_admin(), |author| visit.may_change_all(author))
}

pub fn may_undo(visit: &Visit, decision: &DigestDecision) -> bool {
    let is_local_release = decision.kind == DecisionKind::Released && decision.only_in == Some(COMPANY);
    may_lift(visit, decision.group_id) || (is_local_release && visit.may_change(COMPANY))
}

/// The group in which the visitor can release a digest that is withheld in `group`. A release lifts only the rules and
/// holds of its own group.
pub fn releasing_group(visit: &Visit, group: u64, is_of_company: bool) -> Option<u64> {
    let group = if is_of_company { COMPANY } else { group };
    visit.may_change(group).then_some(group)
}

/// Says how far the visitor's release in `group` reaches. Empty if there is only one group.
pub fn reach_of_release(visit: &Visit, group: u64) -> &'static str {
    if group != COMPANY {
        "The company’s cooldowns, checks and holds still apply."
    } else if !visit.has_groups() {
        ""
    } else if visit.is_admin() {
        "The release applies to all groups, but does not lift their own rules and holds."
    } else {
        "The release applies only to your group. An admin can release the digest for all groups."
    }
}
