//! Real clients pull real images and artifacts from a real registry through `roadstead serve`.

mod content;
mod doctor;
mod documented;
mod protocol;
mod pulls;
mod tools;
