# One node: a persistent volume and IP address, and a replaceable instance. Used by the `cluster` module.

variable "name" { type = string }
variable "number" { type = number }
variable "site" { type = any }
variable "subnet" { type = object({ id = string, zone = string, node_address = string }) }
variable "security_group_id" { type = string }
variable "size" { type = object({ instance_type = string, volume_gib = number }) }

variable "voters" {
  description = "Addresses of the three voters."
  type        = list(string)
}

variable "restore" {
  description = "The backup from which this node starts a new cluster."
  type        = object({ backup = string, bucket = string })
  default     = null
}

locals {
  name     = "${var.name}-node-${var.number}"
  is_voter = var.number <= 3
  ec2      = "arn:${var.site.partition}:ec2:${var.site.region}:${var.site.account}"

  # Node 1 creates all secrets. The other voters renew the certificate of the gateways.
  written_secrets = var.number == 1 ? values(var.site.secrets) : [var.site.secrets["gateway-certificate"]]
  voter_permissions = [
    {
      Sid      = "WriteSecrets"
      Action   = ["secretsmanager:DescribeSecret", "secretsmanager:PutSecretValue"]
      Resource = local.written_secrets
    },
    {
      Sid       = "EncryptSecretsAndReplicas"
      Action    = ["kms:Decrypt", "kms:Encrypt", "kms:GenerateDataKey"]
      Resource  = var.site.all_key_arns
      Condition = { StringLike = { "kms:ViaService" = "secretsmanager.*.amazonaws.com" } }
    },
  ]

  # A node can read the secret key and the bucket only during a restore.
  restore_permissions = var.restore == null ? [] : [
    {
      Sid      = "ReadSecretKey"
      Action   = ["secretsmanager:GetSecretValue"]
      Resource = [var.site.secrets["secret-key"]]
    },
    {
      Sid      = "ReadBackups"
      Action   = ["s3:GetObject", "s3:ListBucket"]
      Resource = [for path in ["", "/backups/*"] : "arn:${var.site.partition}:s3:::${var.restore.bucket}${path}"]
    },
  ]
}

resource "aws_ebs_volume" "this" {
  region            = var.site.region
  availability_zone = var.subnet.zone
  type              = "gp3"
  size              = var.size.volume_gib
  encrypted         = true
  kms_key_id        = var.site.key_arn
  tags              = { Name = "${local.name}-metadata" }
}

module "instance" {
  source            = "../instance"
  name              = local.name
  role              = "node"
  site              = var.site
  instance_type     = var.size.instance_type
  disk_gib          = 10
  security_group_id = var.security_group_id

  settings = {
    number   = var.number
    is_voter = local.is_voter
    address  = var.subnet.node_address
    voters   = [for voter in var.voters : voter if voter != var.subnet.node_address]
    volume   = aws_ebs_volume.this.id
    restore  = var.restore
    # A new size replaces the instance, which then grows the file system.
    volume_gib = aws_ebs_volume.this.size
  }

  configuration = <<-TOML
    data_dir = "/var/lib/roadstead/node"
    listen = "0.0.0.0:7000"
    address = "${var.subnet.node_address}:7000"
    admin_listen = "0.0.0.0:7001"

    [cluster_tls]
    ca = "/run/roadstead/ca.pem"
    certificate = "/run/roadstead/node.pem"
    key = "/run/roadstead/node.key"
  TOML

  permissions = concat([for statement in local.voter_permissions : statement if local.is_voter], local.restore_permissions, [
    {
      Sid      = "ReadAuthority"
      Action   = ["secretsmanager:GetSecretValue"]
      Resource = [var.site.secrets["authority"]]
    },
    {
      Sid      = "AttachOwnVolume"
      Action   = ["ec2:AttachVolume"]
      Resource = ["${local.ec2}:volume/${aws_ebs_volume.this.id}"]
    },
    {
      Sid       = "ChangeOwnInstance"
      Action    = ["ec2:AttachVolume", "ec2:AssignPrivateIpAddresses"]
      Resource  = ["${local.ec2}:instance/*", "${local.ec2}:network-interface/*"]
      Condition = { StringEquals = { "aws:ResourceTag/roadstead" = local.name } }
    },
    {
      Sid       = "DecryptVolume"
      Action    = ["kms:CreateGrant", "kms:Decrypt", "kms:DescribeKey", "kms:GenerateDataKeyWithoutPlaintext", "kms:ReEncryptFrom", "kms:ReEncryptTo"]
      Resource  = [var.site.key_arn]
      Condition = { StringEquals = { "kms:ViaService" = "ec2.${var.site.region}.amazonaws.com" } }
    },
    {
      Sid      = "ReportReady"
      Action   = ["cloudformation:SignalResource"]
      Resource = ["arn:${var.site.partition}:cloudformation:${var.site.region}:${var.site.account}:stack/${local.name}/*"]
    },
  ])
}

# The Auto Scaling group is in a CloudFormation stack, because only that lets Terraform wait until a new instance is back in the cluster,
# and returns to the previous launch template if it is not. With `aws_instance`, Terraform would destroy all three nodes before it creates
# the first one. With `aws_autoscaling_group`, the three instance refreshes would run at the same time.
resource "aws_cloudformation_stack" "this" {
  region = var.site.region
  name   = local.name
  # Keeps the instance of a failed first start, and its log.
  on_failure = "DO_NOTHING"

  template_body = jsonencode({
    Resources = {
      Group = {
        Type = "AWS::AutoScaling::AutoScalingGroup"
        Properties = {
          MinSize           = "1"
          MaxSize           = "1"
          VPCZoneIdentifier = [var.subnet.id]
          LaunchTemplate    = { LaunchTemplateId = module.instance.launch_template.id, Version = module.instance.launch_template.version }
        }
        CreationPolicy = { ResourceSignal = { Count = 1, Timeout = "PT15M" } }
        UpdatePolicy = {
          AutoScalingRollingUpdate = {
            MaxBatchSize          = 1
            MinInstancesInService = 0
            WaitOnResourceSignals = true
            PauseTime             = "PT15M"
            SuspendProcesses      = ["AlarmNotification", "AZRebalance", "HealthCheck", "InstanceRefresh", "ReplaceUnhealthy", "ScheduledActions"]
          }
        }
      }
    }
  })

  # Long enough for an update and its rollback.
  timeouts {
    update = "45m"
  }
}

output "role" { value = module.instance.role }
