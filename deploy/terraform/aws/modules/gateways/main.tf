# The gateways of a region in an Auto Scaling group. Used by the `cluster` module.

variable "name" { type = string }
variable "site" { type = any }
variable "hostname" { type = string }
variable "subnet_ids" { type = list(string) }
variable "security_group_id" { type = string }
variable "target_group_arn" { type = string }
variable "storage_budget" { type = string }
variable "environment" { type = map(string) }
variable "secrets" { type = map(string) }
variable "redirect_cidrs" { type = set(string) }
variable "size" { type = object({ instance_type = string, disk_gib = number, min = number, max = number, target_gbps = number }) }

variable "nodes" {
  description = "Addresses of the nodes."
  type        = list(string)
}

variable "storage" {
  description = "The bucket and key of each region."
  type        = map(object({ bucket = string, key_arn = string }))
}

locals {
  name    = "${var.name}-gateway"
  buckets = { for region, storage in var.storage : region => "arn:${var.site.partition}:s3:::${storage.bucket}" }

  # The keys of these secrets are not known here.
  decrypt_secrets = {
    Sid      = "DecryptOperatorSecrets"
    Action   = ["kms:Decrypt"]
    Resource = ["*"]
    Condition = {
      StringEquals = { "kms:EncryptionContext:SecretARN" = values(var.secrets) }
      StringLike   = { "kms:ViaService" = "secretsmanager.*.amazonaws.com" }
    }
  }
}

module "instance" {
  source            = "../instance"
  name              = local.name
  role              = "gateway"
  site              = var.site
  instance_type     = var.size.instance_type
  disk_gib          = var.size.disk_gib
  security_group_id = var.security_group_id
  environment       = var.environment
  settings          = { operator_secrets = var.secrets }

  configuration = templatefile("${path.module}/gateway.toml.tftpl", {
    hostname       = var.hostname
    region         = var.site.region
    nodes          = [for node in var.nodes : "${node}:7000"]
    storage        = var.storage
    storage_budget = var.storage_budget
    redirect_cidrs = var.redirect_cidrs
  })

  permissions = concat([for statement in [local.decrypt_secrets] : statement if length(var.secrets) > 0], [
    {
      Sid      = "ReadSecrets"
      Action   = ["secretsmanager:GetSecretValue"]
      Resource = concat([for name in ["gateway-certificate", "secret-key", "admin-token"] : var.site.secrets[name]], values(var.secrets))
    },
    {
      Sid      = "ReadAllRegions"
      Action   = ["s3:GetObject", "s3:ListBucket"]
      Resource = flatten([for bucket in local.buckets : [bucket, "${bucket}/*"]])
    },
    {
      Sid       = "DecryptAllRegions"
      Action    = ["kms:Decrypt"]
      Resource  = var.site.all_key_arns
      Condition = { StringLike = { "kms:ViaService" = "s3.*.amazonaws.com" } }
    },
    {
      Sid      = "WriteOwnRegion"
      Action   = ["s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"]
      Resource = ["${local.buckets[var.site.region]}/*"]
    },
    {
      Sid       = "EncryptOwnRegion"
      Action    = ["kms:GenerateDataKey"]
      Resource  = [var.site.key_arn]
      Condition = { StringEquals = { "kms:ViaService" = "s3.${var.site.region}.amazonaws.com" } }
    },
    {
      # This action cannot be limited to one group.
      Sid      = "RecogniseRollouts"
      Action   = ["autoscaling:DescribeInstanceRefreshes"]
      Resource = ["*"]
    },
    {
      Sid      = "ReportReady"
      Action   = ["autoscaling:CompleteLifecycleAction"]
      Resource = ["arn:${var.site.partition}:autoscaling:${var.site.region}:${var.site.account}:autoScalingGroup:*:autoScalingGroupName/${local.name}"]
    },
  ])
}

resource "aws_autoscaling_group" "this" {
  region                    = var.site.region
  name                      = local.name
  min_size                  = var.size.min
  max_size                  = var.size.max
  vpc_zone_identifier       = var.subnet_ids
  target_group_arns         = [var.target_group_arn]
  default_instance_warmup   = 60
  min_elb_capacity          = var.size.min
  wait_for_capacity_timeout = "15m"
  # Not "ELB": /readyz fails once no node has been reachable for an hour. That would terminate every gateway, and their
  # replacements could not start. systemd restarts a gateway that exits.
  health_check_type         = "EC2"
  health_check_grace_period = 120

  launch_template {
    id      = module.instance.launch_template.id
    version = module.instance.launch_template.version
  }

  # A new instance is in service only after it has reported that its gateway is ready.
  initial_lifecycle_hook {
    name                 = "ready"
    lifecycle_transition = "autoscaling:EC2_INSTANCE_LAUNCHING"
    heartbeat_timeout    = 600
    default_result       = "ABANDON"
  }

  # An old instance is terminated only after its replacement is in service. During a refresh, that requires a working bucket.
  instance_refresh {
    strategy = "Rolling"
    preferences {
      min_healthy_percentage = 100
      max_healthy_percentage = 110
    }
  }
}

resource "aws_autoscaling_policy" "bandwidth" {
  region                 = var.site.region
  name                   = "bandwidth"
  autoscaling_group_name = aws_autoscaling_group.this.name
  policy_type            = "TargetTrackingScaling"

  target_tracking_configuration {
    # Bytes in a minute.
    target_value = var.size.target_gbps * 1e9 / 8 * 60
    predefined_metric_specification {
      predefined_metric_type = "ASGAverageNetworkOut"
    }
  }
}

output "role" { value = module.instance.role }
