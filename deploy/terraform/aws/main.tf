# Storage nodes in one region of AWS. They share one bucket, with a prefix for each node.
terraform {
  required_providers {
    aws = { source = "hashicorp/aws", version = "~> 5.0" }
  }
}

variable "region" { type = string }
variable "bucket" { type = string }
variable "binary" { type = string }
variable "ssh_key" { type = string }
variable "operators" {
  type        = list(string)
  description = "Networks that may reach SSH and the metrics, such as 198.51.100.7/32"
}
variable "nodes" {
  type        = map(string)
  sensitive   = true
  description = "Join code by node name; codes work once and within an hour. Empty for the first nodes of a cluster"
}
variable "terabytes" {
  type        = number
  default     = 50
  description = "What the whole cluster will back up, after deduplication and before parity. It sizes the catalogue's disk"
}
variable "machine" {
  type    = string
  default = "t3.small"
}

provider "aws" { region = var.region }

resource "aws_s3_bucket" "shards" { bucket = var.bucket }

resource "aws_s3_bucket_public_access_block" "shards" {
  bucket                  = aws_s3_bucket.shards.id
  block_public_acls       = true
  block_public_policy     = true
  ignore_public_acls      = true
  restrict_public_buckets = true
}

resource "aws_s3_bucket_lifecycle_configuration" "shards" {
  bucket = aws_s3_bucket.shards.id
  rule {
    id     = "abort-incomplete-uploads"
    status = "Enabled"
    filter {}
    abort_incomplete_multipart_upload { days_after_initiation = 1 }
  }
}

resource "aws_iam_role" "node" {
  name_prefix = "farshore-"
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { Service = "ec2.amazonaws.com" } }]
  })
}

resource "aws_iam_role_policy" "node" {
  role = aws_iam_role.node.id
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [
      { Effect = "Allow", Action = ["s3:ListBucket", "s3:ListBucketMultipartUploads"], Resource = aws_s3_bucket.shards.arn },
      {
        Effect   = "Allow"
        Action   = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"]
        Resource = "${aws_s3_bucket.shards.arn}/*"
      },
    ]
  })
}

resource "aws_iam_instance_profile" "node" {
  name_prefix = "farshore-"
  role        = aws_iam_role.node.name
}

resource "aws_security_group" "node" {
  name_prefix = "farshore-"
  dynamic "ingress" {
    for_each = { "7400" = ["0.0.0.0/0"], "7480" = var.operators, "22" = var.operators }
    content {
      from_port   = ingress.key
      to_port     = ingress.key
      protocol    = "tcp"
      cidr_blocks = ingress.value
    }
  }
  egress {
    from_port   = 0
    to_port     = 0
    protocol    = "-1"
    cidr_blocks = ["0.0.0.0/0"]
  }
}

resource "aws_key_pair" "operators" {
  key_name_prefix = "farshore-"
  public_key      = var.ssh_key
}

data "aws_ami" "debian" {
  most_recent = true
  owners      = ["136693071363"]
  filter {
    name   = "name"
    values = ["debian-12-amd64-*"]
  }
}

resource "aws_instance" "node" {
  for_each               = nonsensitive(toset(keys(var.nodes)))
  ami                    = data.aws_ami.debian.id
  instance_type          = var.machine
  key_name               = aws_key_pair.operators.key_name
  iam_instance_profile   = aws_iam_instance_profile.node.name
  vpc_security_group_ids = [aws_security_group.node.id]
  metadata_options {
    http_tokens = "required"
  }
  root_block_device {
    volume_type = "gp3"
    volume_size = max(30, ceil(10 + 0.35 * var.terabytes))
    encrypted   = true
  }
  user_data = templatefile("${path.module}/../start.sh", {
    binary = var.binary
    code   = var.nodes[each.key]
    url    = "s3://${var.bucket}/${each.key}?region=${var.region}"
  })
  tags = { Name = "farshore-${each.key}" }
  # The disk holds the node's key and catalogue replica.
  lifecycle {
    prevent_destroy = true
    ignore_changes  = [ami, key_name, user_data]
  }
}

resource "aws_eip" "node" {
  for_each = aws_instance.node
  instance = each.value.id
}

output "addresses" { value = { for name, ip in aws_eip.node : name => ip.public_ip } }
