//! The platforms of images: which of them a group uses, and whether an image is stored completely for them.
//!
//! Nothing here asks an upstream.

mod earlier_pulls;
mod in_use;
mod selection;
mod stored_images;

pub(crate) use self::in_use::UsedPlatform;
pub(crate) use self::selection::{attestations, platform_of, select, usual_variant};
pub(crate) use self::stored_images::{Stored, StoredImages};

/// Maximum number of manifests that are fetched for one image. An index has one for each platform variant.
pub(crate) const MANIFESTS_MAX: usize = 64;
/// Largest blob of a signature or attestation that is downloaded. Larger referrers are converted images or source
/// archives, and are skipped.
pub(crate) const SIGNATURE_MAX_BYTES: u64 = 64 * 1024 * 1024;
