//! The kinds of request that are sent to an upstream, and why each is sent.

/// What a request asks an upstream for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum RequestKind {
    ManifestGet,
    ManifestHead,
    /// A HEAD request for a tag whose stored answer can be served instead. It gives way
    /// to the requests of pulls that have nothing to fall back on.
    Revalidation,
    /// The download of a blob, from its start or from an offset.
    BlobGet,
    BlobHead,
    /// A GET for the first byte of a blob, to find out whether the blob exists.
    BlobProbe,
    BlobRange,
    TagsList,
    Referrers,
    /// A request for referrers whose stored answer can be served instead.
    ReferrersRevalidation,
}

/// Why a request is sent. This decides which of its faults show that the upstream is failing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A request that a pull cannot do without. All its failures count.
    Pull,
    /// A request for a list or a signature. Only silence and a 429 of the registry itself count, because
    /// these requests often fail even at healthy registries.
    Optional,
    /// A request that may make a download unnecessary, such as a check whether a blob exists. Registries may not
    /// support it, because docker and containerd never send it. So its failures do not count, and the caller
    /// falls back to a standard request.
    Probe,
}

impl RequestKind {
    /// Label in metrics.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::ManifestGet => "manifest_get",
            Self::ManifestHead | Self::Revalidation => "manifest_head",
            Self::BlobGet => "blob_get",
            Self::BlobHead => "blob_head",
            Self::BlobProbe => "blob_probe",
            Self::BlobRange => "blob_range",
            Self::TagsList => "tags_list",
            Self::Referrers | Self::ReferrersRevalidation => "referrers",
        }
    }

    pub(crate) fn is_manifest_head(self) -> bool {
        matches!(self, Self::ManifestHead | Self::Revalidation)
    }

    pub(crate) fn is_revalidation(self) -> bool {
        matches!(self, Self::Revalidation | Self::ReferrersRevalidation)
    }

    pub(crate) fn is_for_referrers(self) -> bool {
        matches!(self, Self::Referrers | Self::ReferrersRevalidation)
    }

    pub(crate) fn is_for_blob(self) -> bool {
        matches!(self, Self::BlobGet | Self::BlobHead | Self::BlobProbe | Self::BlobRange)
    }

    /// The purpose that a request of this kind usually has.
    pub(crate) fn purpose(self) -> Purpose {
        match self {
            Self::ManifestGet | Self::ManifestHead | Self::Revalidation | Self::BlobGet => Purpose::Pull,
            Self::TagsList | Self::Referrers | Self::ReferrersRevalidation => Purpose::Optional,
            Self::BlobHead | Self::BlobProbe | Self::BlobRange => Purpose::Probe,
        }
    }
}
