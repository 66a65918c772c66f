//! The management commands, against a running server.

mod adoption;
mod audit;
mod client_config;
mod concurrent_edits;
mod confirmations;
mod console;
mod declared;
mod doctor;
mod everyday;
mod fallback;
mod frozen;
mod hazards;
mod image_names;
mod login;
mod machines;
mod nouns;
mod refusals;
mod round_trip;
mod rules;
mod sign_in;
mod teams;
mod tokens;
mod upstream_defaults;
mod usage;
mod verbs;
