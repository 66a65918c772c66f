//! The management commands, against a running server.

mod adoption;
mod audit;
mod console;
mod declared;
mod doctor;
mod everyday;
mod image_names;
mod login;
mod nouns;
mod refusals;
mod rules;
mod teams;
mod usage;
