variable "hostname" {
  description = "Name from which clients pull, such as images.example.com."
  type        = string
}

variable "public_zone_id" {
  description = "ID of the public Route 53 zone that contains the name."
  type        = string
}

variable "package" {
  description = "Path of the Debian package of Roadstead, for amd64."
  type        = string
}

variable "deletion_protection" {
  description = "Apply `false` before you destroy the cluster."
  type        = bool
  default     = true
}

variable "restore" {
  description = "`newest` or the name of a backup, for the apply that restores the cluster."
  type        = string
  default     = null
}
