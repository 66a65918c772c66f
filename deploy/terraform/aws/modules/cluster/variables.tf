variable "name" {
  description = "Prefix of the names of all resources. It must be unique in the account. Changing it creates a new, empty cluster."
  type        = string
  default     = "roadstead"

  validation {
    condition     = can(regex("^[a-z][a-z0-9-]{0,18}[a-z0-9]$", var.name))
    error_message = "Use 2 to 20 lower-case letters, digits and hyphens, beginning with a letter: the name is a part of bucket names."
  }
}

variable "hostname" {
  description = "Name from which clients pull, such as images.example.com. In each VPC, it resolves to the load balancer of that region."
  type        = string

  validation {
    condition     = can(regex("^([a-z0-9-]+\\.)+[a-z0-9-]+$", var.hostname))
    error_message = "Use a DNS name in lower case, without a scheme or port, such as images.example.com."
  }
}

variable "package" {
  description = "Path of the Debian package of Roadstead. Another file upgrades the cluster."
  type        = string

  validation {
    condition     = fileexists(var.package)
    error_message = "There is no such file. Download or build the Debian package: see docs/operators/packages.md."
  }
}

variable "regions" {
  description = <<-TEXT
    The regions of the cluster, by their names in AWS.

    first_node       1 for the primary region, which has the voters 1 to 3. Each other region has one learner with this number, from 4.
                     Never change the number of a region.
    network          The output of the module `network`, or a VPC with three private subnets in different zones. `node_address` is an
                     unused address of the subnet.
    certificate_arn  A certificate for `hostname` in AWS Certificate Manager of that region.
    image_id         An AMI of Ubuntu 24.04 or later, for the architecture of the package.
  TEXT
  type = map(object({
    first_node = number
    network = object({
      vpc_id  = string
      cidr    = string
      subnets = list(object({ id = string, zone = string, node_address = string }))
    })
    certificate_arn = string
    image_id        = string
  }))

  validation {
    condition     = length([for region in var.regions : region if region.first_node == 1]) == 1
    error_message = "Exactly one region needs first_node = 1. It has the three voters."
  }

  validation {
    condition = (
      alltrue([for region in var.regions : region.first_node == 1 || (region.first_node >= 4 && region.first_node < 100)]) &&
      length(distinct([for region in var.regions : region.first_node])) == length(var.regions)
    )
    error_message = "Give each further region its own first_node, from 4 to 99. The numbers 1 to 3 are those of the voters."
  }

  validation {
    condition     = alltrue([for region in var.regions : length(distinct(region.network.subnets[*].zone)) == 3 && length(region.network.subnets) == 3])
    error_message = "Each network needs three subnets in different availability zones."
  }
}

variable "client_cidrs" {
  description = "Networks that may pull, besides the VPC of the region."
  type        = set(string)
  default     = []
}

variable "monitoring_cidrs" {
  description = "Networks that may read the metrics of nodes (port 7001) and gateways (port 8081)."
  type        = set(string)
  default     = []
}

variable "storage_budget" {
  description = "Space that images may take in the bucket of each region."
  type        = string
  default     = "1TB"
}

variable "nodes" {
  description = "Size of each node, and of its volume for the metadata."
  type = object({
    instance_type = optional(string, "t3.small")
    volume_gib    = optional(number, 20)
  })
  default = {}
}

variable "gateways" {
  description = "Size and number of the gateways of each region. Gateways are added when they send more than `target_gbps` Gbit/s on average."
  type = object({
    instance_type = optional(string, "c6in.large")
    disk_gib      = optional(number, 100)
    min           = optional(number, 3)
    max           = optional(number, 9)
    target_gbps   = optional(number, 1.5)
  })
  default = {}

  validation {
    condition     = var.gateways.min >= 1 && var.gateways.max >= var.gateways.min
    error_message = "Set min to at least 1, and max to at least min."
  }
}

variable "gateway_environment" {
  description = "Further settings of the gateways as environment variables, such as ROADSTEAD_BLOB_MEMORY. No secrets: user data is not encrypted."
  type        = map(string)
  default     = {}
}

variable "deletion_protection" {
  description = "Whether Terraform is prevented from deleting the load balancers, and buckets that contain images."
  type        = bool
  default     = true
}
