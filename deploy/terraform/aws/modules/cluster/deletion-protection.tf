# Terraform deletes a resource before those that it depends on. This one depends on all others, so its failure stops a destroy before the
# first deletion. `prevent_destroy` cannot be turned off by a variable.
resource "terraform_data" "deletion_protection" {
  input = var.deletion_protection

  # Also stops an apply that would replace the secret key, the bucket with the backups, or the volumes of the voters.
  # ../../lost-region writes the same list.
  triggers_replace = [aws_secretsmanager_secret.this["secret-key"].arn, module.storage[local.primary].bucket, local.voter_subnets[*].id]

  provisioner "local-exec" {
    when    = destroy
    command = self.input ? "echo This would delete the data of the Roadstead cluster. To allow it, first apply deletion_protection = false without other changes. && exit 1" : "exit 0"
  }

  depends_on = [module.storage, module.gateways, aws_route53_record.this]
}
