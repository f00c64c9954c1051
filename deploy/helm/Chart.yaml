apiVersion: v2
name: croncord
description: A distributed, highly available cron scheduler. No database or broker needed.
type: application
version: 0.8.0
kubeVersion: ">=1.25.0-0"
