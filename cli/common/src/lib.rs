//! Code shared by the commands, the Terraform provider and the servers: parsing and formatting of values, private
//! files, and the connection to a server.

pub mod api;
pub mod arguments;
pub mod connection;
pub mod exit;
pub mod implied_server;
pub mod own_secrets;
pub mod private_file;
pub mod private_folder;
pub mod saved_logins;
pub mod text_forms;
pub mod time_limits;
pub mod upstream_table;
