//! Helpers for getting AWS credentials from the machine that Roadstead runs on, for S3 buckets and for registries.

use object_store::aws::AmazonS3Builder;

/// An S3 client builder with the settings from the environment. It also applies the variables by which the AWS SDKs
/// select the endpoint of the instance metadata service.
pub fn aws_from_environment() -> AmazonS3Builder {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let is_ipv6 =
        variable("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE").is_some_and(|mode| mode.eq_ignore_ascii_case("ipv6"));

    let builder = AmazonS3Builder::from_env();
    match variable("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
        Some(endpoint) => builder.with_metadata_endpoint(endpoint.trim_end_matches('/')),
        None if is_ipv6 => builder.with_metadata_endpoint("http://[fd00:ec2::254]"),
        None => builder,
    }
}
