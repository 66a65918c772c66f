# Applies the example for two regions with the schema and the validations of the real provider, but without AWS. Terraform invents the other computed values.

mock_provider "aws" {
  mock_data "aws_caller_identity" {
    defaults = { account_id = "111122223333" }
  }
  mock_data "aws_partition" {
    defaults = { partition = "aws" }
  }
  mock_resource "aws_acm_certificate" {
    defaults = {
      arn = "arn:aws:acm:eu-central-1:111122223333:certificate/1"
      domain_validation_options = [{
        domain_name           = "images.example.com"
        resource_record_name  = "_1.images.example.com."
        resource_record_type  = "CNAME"
        resource_record_value = "_2.acm-validations.aws."
      }]
    }
  }
  mock_resource "aws_kms_key" {
    defaults = { arn = "arn:aws:kms:eu-central-1:111122223333:key/1" }
  }
  mock_resource "aws_launch_template" {
    defaults = { id = "lt-1" }
  }
  mock_resource "aws_lb" {
    defaults = { arn = "arn:aws:elasticloadbalancing:eu-central-1:111122223333:loadbalancer/net/roadstead/1" }
  }
  mock_resource "aws_lb_target_group" {
    defaults = { arn = "arn:aws:elasticloadbalancing:eu-central-1:111122223333:targetgroup/roadstead/1" }
  }
}

override_resource {
  target = module.cluster.aws_secretsmanager_secret.this["authority"]
  values = { arn = "arn:aws:secretsmanager:eu-central-1:111122223333:secret:roadstead/authority-1" }
}

override_resource {
  target = module.cluster.aws_secretsmanager_secret.this["gateway-certificate"]
  values = { arn = "arn:aws:secretsmanager:eu-central-1:111122223333:secret:roadstead/gateway-certificate-1" }
}

override_resource {
  target = module.cluster.aws_secretsmanager_secret.this["secret-key"]
  values = { arn = "arn:aws:secretsmanager:eu-central-1:111122223333:secret:roadstead/secret-key-1" }
}

override_resource {
  target = module.cluster.aws_secretsmanager_secret.this["admin-token"]
  values = { arn = "arn:aws:secretsmanager:eu-central-1:111122223333:secret:roadstead/admin-token-1" }
}

# The test ends with a destroy.
variables {
  deletion_protection = false
}

run "first" {}

run "restore" {
  variables {
    restore = "newest"
  }
}

# After a promotion, the secrets are those of the second region. promotion.py tests how Terraform's state gets there.
run "promoted" {
  state_key = "promoted"

  variables {
    regions = ["us-east-2"]
  }

  override_resource {
    target = module.cluster.aws_secretsmanager_secret.this["authority"]
    values = { arn = "arn:aws:secretsmanager:us-east-2:111122223333:secret:roadstead/authority-1" }
  }

  override_resource {
    target = module.cluster.aws_secretsmanager_secret.this["gateway-certificate"]
    values = { arn = "arn:aws:secretsmanager:us-east-2:111122223333:secret:roadstead/gateway-certificate-1" }
  }

  override_resource {
    target = module.cluster.aws_secretsmanager_secret.this["secret-key"]
    values = { arn = "arn:aws:secretsmanager:us-east-2:111122223333:secret:roadstead/secret-key-1" }
  }

  override_resource {
    target = module.cluster.aws_secretsmanager_secret.this["admin-token"]
    values = { arn = "arn:aws:secretsmanager:us-east-2:111122223333:secret:roadstead/admin-token-1" }
  }
}

run "returned" {
  state_key = "promoted"

  variables {
    regions = ["us-east-2", "eu-central-1"]
  }
}
