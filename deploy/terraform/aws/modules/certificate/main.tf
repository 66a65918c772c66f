# A public certificate in each region, which AWS Certificate Manager renews.

variable "hostname" {
  description = "Host name that clients pull from, such as images.example.com."
  type        = string
}

variable "public_zone_id" {
  description = "ID of the public Route 53 zone that contains `hostname`. The module only adds a certificate validation record to it."
  type        = string
}

variable "regions" {
  description = "AWS regions to create a certificate in."
  type        = list(string)
}

resource "aws_acm_certificate" "this" {
  for_each          = toset(var.regions)
  region            = each.key
  domain_name       = var.hostname
  validation_method = "DNS"

  lifecycle {
    create_before_destroy = true
  }
}

locals {
  # All regions of an account ask for the same record.
  validation = one(aws_acm_certificate.this[var.regions[0]].domain_validation_options)
}

resource "aws_route53_record" "validation" {
  zone_id         = var.public_zone_id
  name            = local.validation.resource_record_name
  type            = "CNAME"
  records         = [local.validation.resource_record_value]
  ttl             = 300
  allow_overwrite = true
}

resource "aws_acm_certificate_validation" "this" {
  for_each        = toset(var.regions)
  region          = each.key
  certificate_arn = aws_acm_certificate.this[each.key].arn
  depends_on      = [aws_route53_record.validation]
}

output "arns" {
  description = "Certificate ARNs, keyed by region."
  value       = { for region, validation in aws_acm_certificate_validation.this : region => validation.certificate_arn }
}
