# Storage nodes in one region of Azure. They share one container, with a prefix for each node.
terraform {
  required_providers {
    azurerm = { source = "hashicorp/azurerm", version = "~> 4.0" }
  }
}

variable "subscription" { type = string }
variable "region" { type = string }
variable "account" {
  type        = string
  description = "Name of the storage account: 3 to 24 lower-case letters and digits, unique in Azure"
}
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
  default = "Standard_B2s"
}

provider "azurerm" {
  subscription_id = var.subscription
  features {}
}

resource "azurerm_resource_group" "farshore" {
  name     = "farshore-${var.region}"
  location = var.region
}

resource "azurerm_storage_account" "shards" {
  name                            = var.account
  resource_group_name             = azurerm_resource_group.farshore.name
  location                        = azurerm_resource_group.farshore.location
  account_tier                    = "Standard"
  account_replication_type        = "LRS"
  allow_nested_items_to_be_public = false
  # Unlike a bucket, this can be destroyed while it still holds shards.
  lifecycle { prevent_destroy = true }
}

resource "azurerm_storage_container" "shards" {
  name               = "shards"
  storage_account_id = azurerm_storage_account.shards.id
}

resource "azurerm_virtual_network" "farshore" {
  name                = "farshore"
  address_space       = ["10.74.0.0/16"]
  location            = azurerm_resource_group.farshore.location
  resource_group_name = azurerm_resource_group.farshore.name
}

resource "azurerm_subnet" "nodes" {
  name                 = "nodes"
  resource_group_name  = azurerm_resource_group.farshore.name
  virtual_network_name = azurerm_virtual_network.farshore.name
  address_prefixes     = ["10.74.0.0/24"]
}

resource "azurerm_network_security_group" "nodes" {
  name                = "farshore"
  location            = azurerm_resource_group.farshore.location
  resource_group_name = azurerm_resource_group.farshore.name
  security_rule {
    name                       = "farshore"
    priority                   = 100
    direction                  = "Inbound"
    access                     = "Allow"
    protocol                   = "Tcp"
    source_port_range          = "*"
    destination_port_range     = "7400"
    source_address_prefix      = "*"
    destination_address_prefix = "*"
  }
  security_rule {
    name                       = "operators"
    priority                   = 110
    direction                  = "Inbound"
    access                     = "Allow"
    protocol                   = "Tcp"
    source_port_range          = "*"
    destination_port_ranges    = ["22", "7480"]
    source_address_prefixes    = var.operators
    destination_address_prefix = "*"
  }
}

resource "azurerm_subnet_network_security_group_association" "nodes" {
  subnet_id                 = azurerm_subnet.nodes.id
  network_security_group_id = azurerm_network_security_group.nodes.id
}

resource "azurerm_public_ip" "node" {
  for_each            = nonsensitive(toset(keys(var.nodes)))
  name                = "farshore-${each.key}"
  location            = azurerm_resource_group.farshore.location
  resource_group_name = azurerm_resource_group.farshore.name
  allocation_method   = "Static"
  sku                 = "Standard"
}

resource "azurerm_network_interface" "node" {
  for_each            = azurerm_public_ip.node
  name                = "farshore-${each.key}"
  location            = azurerm_resource_group.farshore.location
  resource_group_name = azurerm_resource_group.farshore.name
  ip_configuration {
    name                          = "node"
    subnet_id                     = azurerm_subnet.nodes.id
    private_ip_address_allocation = "Dynamic"
    public_ip_address_id          = each.value.id
  }
}

resource "azurerm_linux_virtual_machine" "node" {
  for_each              = azurerm_network_interface.node
  name                  = "farshore-${each.key}"
  location              = azurerm_resource_group.farshore.location
  resource_group_name   = azurerm_resource_group.farshore.name
  size                  = var.machine
  network_interface_ids = [each.value.id]
  # Debian has a group called operator, so it cannot create a user of that name.
  admin_username = "ops"
  admin_ssh_key {
    username   = "ops"
    public_key = var.ssh_key
  }
  identity { type = "SystemAssigned" }
  os_disk {
    caching              = "ReadWrite"
    storage_account_type = "Premium_LRS"
    disk_size_gb         = max(30, ceil(10 + 0.35 * var.terabytes))
  }
  source_image_reference {
    publisher = "Debian"
    offer     = "debian-12"
    sku       = "12-gen2"
    version   = "latest"
  }
  custom_data = base64encode(templatefile("${path.module}/../start.sh", {
    binary = var.binary
    code   = var.nodes[each.key]
    url    = "az://${azurerm_storage_container.shards.name}/${each.key}?account=${var.account}"
  }))
  # The disk holds the node's key and catalogue replica.
  lifecycle {
    prevent_destroy = true
    ignore_changes  = [admin_ssh_key, custom_data, source_image_reference]
  }
}

resource "azurerm_role_assignment" "node" {
  for_each             = azurerm_linux_virtual_machine.node
  scope                = azurerm_storage_account.shards.id
  role_definition_name = "Storage Blob Data Contributor"
  principal_id         = each.value.identity[0].principal_id
}

output "addresses" { value = { for name, ip in azurerm_public_ip.node : name => ip.ip_address } }
