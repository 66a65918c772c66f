//! The management commands, against a running server.

mod adoption;
mod apply;
mod audit;
mod client_config;
mod concurrent_edits;
mod confirmations;
mod console;
mod doctor;
mod errors;
mod fallback;
mod frozen;
mod getting_started;
mod hazards;
mod image_names;
mod login;
mod machines;
mod resources;
mod round_trip;
mod rules;
mod sign_in;
mod subcommands;
mod teams;
mod tokens;
mod upstream_defaults;
mod usage;
mod why;
