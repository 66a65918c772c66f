//! Real clients pull real images and artifacts from a real registry through `roadstead serve`.

mod checks;
mod content;
mod doctor;
mod documented;
mod odd_manifests;
mod poisoned_image;
mod protocol;
mod pulls;
mod tools;
