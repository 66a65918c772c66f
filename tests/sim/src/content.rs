//! The images of a run.

use roadstead_synthetic::image::Image;

use crate::draw::Draw;

/// The repository of all images. The tag of each is `v` and its index.
pub(crate) const REPOSITORY: &str = "library/app";

/// `count` images, each with two layers of up to `layer_bytes`.
pub(crate) fn images(seed: u64, count: usize, layer_bytes: u64) -> Vec<Image> {
    let draw = Draw::of(seed, "content");
    let size = || draw.between(layer_bytes / 4, layer_bytes);
    (0..count).map(|_| Image::builder(draw.any()).layers(&[size(), size()]).build()).collect()
}
