//! The table of the images that have appeared in a repository after a recalled one.

use askama::Template;
use roadstead_api::{NewImage, NewImages};
use roadstead_proto::image::name::split_tag;

use super::{search_address, who_address};
use crate::components::ImageName;
use crate::visit::Visit;

/// Shows whole digests, because people compare them with those of an advisory.
#[derive(Template)]
#[template(path = "images/new_images.html")]
pub struct NewImageTable<'a> {
    visit: &'a Visit,
    /// The group in which the digests' pages open; `None` for all groups.
    group: Option<u64>,
    list: &'a NewImages,
}

html_safe!(NewImageTable<'_>);

impl<'a> NewImageTable<'a> {
    /// `None` if the list is empty and complete.
    pub fn new(visit: &'a Visit, group: Option<u64>, list: &'a NewImages) -> Option<Self> {
        (!list.images.is_empty() || list.has_more).then_some(Self { visit, group, list })
    }

    /// The URL of the page on which the image can be recalled.
    fn digest_address(&self, new: &NewImage) -> String {
        let image = format!("{}@{}", split_tag(&new.image).0, new.digest);
        self.group.map_or_else(|| search_address(&image), |group| who_address(group, &image))
    }
}
