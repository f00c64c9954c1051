---
namespace: croncord
name: cluster
version: 0.8.0
description: Deploys CronCord, a distributed cron scheduler, and manages its jobs
readme: README.md
authors: [The CronCord authors]
license: [Apache-2.0]
tags: [infrastructure, linux, cron]
# The playbooks save credentials and backups beside the inventory.
build_ignore: ["croncord-admin.token*", croncord-tls, "*.backup", "*.tar.gz", .ansible, "*__pycache__"]
