//! The rules of a group: which image a client gets for a name.

mod attention;
mod checks;
mod cooldowns;
mod deleted_images;
mod denials;
mod full_names;
mod guarantees;
mod helpers;
mod holds;
mod limits;
mod moved_tags;
mod notices;
mod pins;
mod pullers;
mod recalls;
mod replacements;
mod revalidation;
mod rule_scopes;
mod rule_trials;
mod tags_in_use;
mod withheld_images;
