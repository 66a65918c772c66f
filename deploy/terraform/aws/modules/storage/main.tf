# The KMS key of a region, its bucket for images and backups, and its bucket for the Debian package. Used by the `cluster` module.

variable "name" { type = string }
variable "region" { type = string }
variable "account" { type = string }
variable "package" { type = string }
variable "deletion_protection" { type = bool }

# The default key policy leaves the permissions to IAM.
resource "aws_kms_key" "this" {
  region              = var.region
  description         = "Buckets, secrets and metadata volumes of ${var.name}"
  enable_key_rotation = true
}

resource "aws_kms_alias" "this" {
  region        = var.region
  name          = "alias/${var.name}"
  target_key_id = aws_kms_key.this.key_id
}

# No access log: the audit log of Roadstead records who pulled what.
# No versions: they would keep the images that Roadstead deletes to stay within its budget.
#trivy:ignore:AWS-0089
#trivy:ignore:AWS-0090
resource "aws_s3_bucket" "images" {
  region        = var.region
  bucket        = "${var.name}-images-${var.account}-${var.region}"
  force_destroy = !var.deletion_protection
}

# Images must not expire here, because the gateways delete them.
resource "aws_s3_bucket_lifecycle_configuration" "images" {
  region = var.region
  bucket = aws_s3_bucket.images.id

  rule {
    id     = "abort-unfinished-uploads"
    status = "Enabled"
    filter {}
    abort_incomplete_multipart_upload {
      days_after_initiation = 3
    }
  }

  rule {
    id     = "delete-test-objects-of-interrupted-starts"
    status = "Enabled"
    filter {
      prefix = "roadstead-trials/"
    }
    expiration {
      days = 1
    }
  }
}

# No access log: the bucket only has the package, and instances compare it with its checksum.
#trivy:ignore:AWS-0089
resource "aws_s3_bucket" "packages" {
  region        = var.region
  bucket        = "${var.name}-packages-${var.account}-${var.region}"
  force_destroy = true
}

# A node whose upgrade fails returns to the previous version of the package.
resource "aws_s3_bucket_versioning" "packages" {
  region = var.region
  bucket = aws_s3_bucket.packages.id
  versioning_configuration {
    status = "Enabled"
  }
}

locals {
  buckets = { images = aws_s3_bucket.images, packages = aws_s3_bucket.packages }
}

resource "aws_s3_bucket_server_side_encryption_configuration" "this" {
  for_each = local.buckets
  region   = var.region
  bucket   = each.value.id

  rule {
    # Saves a request to KMS for most objects.
    bucket_key_enabled = true
    apply_server_side_encryption_by_default {
      sse_algorithm     = "aws:kms"
      kms_master_key_id = aws_kms_key.this.arn
    }
  }
}

resource "aws_s3_bucket_public_access_block" "this" {
  for_each                = local.buckets
  region                  = var.region
  bucket                  = each.value.id
  block_public_acls       = true
  block_public_policy     = true
  ignore_public_acls      = true
  restrict_public_buckets = true
}

resource "aws_s3_bucket_policy" "this" {
  for_each = local.buckets
  region   = var.region
  bucket   = each.value.id
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Sid       = "RequireTls"
      Effect    = "Deny"
      Principal = "*"
      Action    = "s3:*"
      Resource  = [each.value.arn, "${each.value.arn}/*"]
      Condition = { Bool = { "aws:SecureTransport" = "false" } }
    }]
  })
  depends_on = [aws_s3_bucket_public_access_block.this]
}

# Keeps the path until the content changes. Another path would upload a new version, and so replace all instances. `ignore_changes` on the
# object itself would upload a new package from the old path.
resource "terraform_data" "package_path" {
  input            = var.package
  triggers_replace = [filesha256(var.package), aws_s3_bucket.packages.id]

  lifecycle {
    ignore_changes = [input]
  }
}

resource "aws_s3_object" "package" {
  region      = var.region
  bucket      = aws_s3_bucket.packages.bucket
  key         = "roadstead.deb"
  source      = terraform_data.package_path.input
  source_hash = filesha256(var.package)
  depends_on  = [aws_s3_bucket_versioning.packages, aws_s3_bucket_server_side_encryption_configuration.this]
}

output "key_arn" { value = aws_kms_key.this.arn }
output "bucket" { value = aws_s3_bucket.images.bucket }

output "package" {
  value = {
    bucket  = aws_s3_object.package.bucket
    key     = aws_s3_object.package.key
    version = aws_s3_object.package.version_id
    sha256  = aws_s3_object.package.source_hash
  }
}
