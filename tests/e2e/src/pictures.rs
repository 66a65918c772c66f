//! The pictures in `docs/images`, which `cargo xtask pictures` takes again. They show the demo.

#[test]
fn the_pages_of_the_demo() {
    crate::demo::visit("pictures.js");
}
