---
galaxy_info:
  role_name: croncord
  namespace: croncord
  author: The CronCord authors
  description: Deploys a CronCord cluster
  license: Apache-2.0
  min_ansible_version: "2.15"
  platforms:
    - name: Debian
      versions: [bookworm]
dependencies: []
