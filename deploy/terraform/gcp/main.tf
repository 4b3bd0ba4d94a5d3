# Storage nodes in one region of Google Cloud. They share one bucket, with a prefix for each node.
terraform {
  required_providers {
    google = { source = "hashicorp/google", version = "~> 6.0" }
  }
}

variable "project" { type = string }
variable "region" { type = string }
variable "zone" { type = string }
variable "bucket" { type = string }
variable "binary" { type = string }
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
  default = "e2-small"
}

provider "google" {
  project = var.project
  region  = var.region
}

# Names are global in a project, so they carry the region. Resources that exist keep their names.
locals {
  name = "farshore-${var.region}"
}

resource "google_storage_bucket" "shards" {
  name                        = var.bucket
  location                    = var.region
  uniform_bucket_level_access = true
  public_access_prevention    = "enforced"
  # Deletions are final: the cluster relies on parity, not on old versions.
  soft_delete_policy { retention_duration_seconds = 0 }
  lifecycle_rule {
    condition { age = 1 }
    action { type = "AbortIncompleteMultipartUpload" }
  }
}

resource "google_service_account" "node" {
  # An id has at most 30 characters, too few for some regions.
  account_id   = "farshore-${substr(sha1(var.region), 0, 8)}"
  display_name = local.name
  lifecycle { ignore_changes = [account_id] }
}

resource "google_storage_bucket_iam_member" "node" {
  bucket = google_storage_bucket.shards.name
  role   = "roles/storage.objectUser"
  member = "serviceAccount:${google_service_account.node.email}"
}

resource "google_compute_firewall" "node" {
  name    = local.name
  network = "default"
  allow {
    protocol = "tcp"
    ports    = ["7400"]
  }
  source_ranges = ["0.0.0.0/0"]
  target_tags   = [local.name]
  lifecycle { ignore_changes = [name] }
}

resource "google_compute_firewall" "operators" {
  name    = "${local.name}-operators"
  network = "default"
  allow {
    protocol = "tcp"
    ports    = ["22", "7480"]
  }
  source_ranges = var.operators
  target_tags   = [local.name]
  lifecycle { ignore_changes = [name] }
}

# The default network opens SSH to everyone at priority 65534. The two rules above have 1000.
resource "google_compute_firewall" "others" {
  name     = "${local.name}-others"
  network  = "default"
  priority = 1100
  deny { protocol = "tcp" }
  source_ranges = ["0.0.0.0/0"]
  target_tags   = [local.name]
}

resource "google_compute_address" "node" {
  for_each = nonsensitive(toset(keys(var.nodes)))
  name     = "farshore-${each.key}"
  region   = var.region
}

resource "google_compute_instance" "node" {
  for_each     = google_compute_address.node
  name         = "farshore-${each.key}"
  machine_type = var.machine
  zone         = var.zone
  tags         = ["farshore", local.name]
  boot_disk {
    initialize_params {
      image = "debian-cloud/debian-12"
      size  = max(30, ceil(10 + 0.35 * var.terabytes))
      # The default, pd-standard, is too slow for the fsyncs of the Raft log.
      type = "pd-ssd"
    }
  }
  network_interface {
    network = "default"
    access_config { nat_ip = each.value.address }
  }
  service_account {
    email  = google_service_account.node.email
    scopes = ["https://www.googleapis.com/auth/devstorage.read_write"]
  }
  metadata_startup_script = templatefile("${path.module}/../start.sh", {
    binary = var.binary
    code   = var.nodes[each.key]
    url    = "gs://${var.bucket}/${each.key}"
  })
  # The disk holds the node's key and catalogue replica.
  lifecycle {
    prevent_destroy = true
    ignore_changes  = [boot_disk, metadata_startup_script]
  }
}

output "addresses" { value = { for name, ip in google_compute_address.node : name => ip.address } }
