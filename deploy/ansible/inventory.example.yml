---
# Copy this file, add your hosts, and run: ansible-playbook -i my-hosts.yml site.yml -e croncord_package=…
croncord:
  hosts:
    cron1.example.net:
      croncord_labels: {site: north}
    cron2.example.net:
      croncord_labels: {site: north}
    cron3.example.net:
      ansible_host: 192.0.2.13      # the address that Ansible connects to
      croncord_address: 10.0.0.13   # the address that the other members connect to
      croncord_labels: {site: south, gpu: "yes"}
    # A host that only runs jobs, reserved for the jobs that have the tag billing:
    # billing1.example.net:
    #   croncord_role: worker
    #   croncord_only_for: [billing]
  vars:
    croncord_http_port: 8470
    croncord_raft_port: 8471
    # One DNS name for the whole cluster:
    # croncord_public_url: https://cron.example.net:8470
    # croncord_tls_hosts: [cron.example.net]
    # The cluster secret from Ansible Vault, instead of a generated one:
    # croncord_secret: "{{ vault_croncord_secret }}"
