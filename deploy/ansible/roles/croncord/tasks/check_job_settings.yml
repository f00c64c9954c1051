---
- name: Check the container volumes
  ansible.builtin.assert:
    that:
      - croncord_container_volumes is not string
      - croncord_container_volumes | map('string') | reject('match', '/[^:]*(:r[ow])?$') | list == []
    fail_msg: >-
      croncord_container_volumes is {{ croncord_container_volumes | to_json }}. Set it to a list of absolute host
      paths with an optional :ro, such as ["/srv/out", "/srv/in:ro"].
    quiet: true
  when: croncord_container_volumes is truthy

- name: Check the secret commands
  ansible.builtin.assert:
    that:
      - croncord_secret_commands is mapping
      - croncord_secret_commands | map('string') | reject('match', '[A-Za-z0-9][A-Za-z0-9._-]*$') | list == []
      - croncord_secret_commands.values() | map('string') | reject('match', '/') | list == []
    fail_msg: >-
      croncord_secret_commands is {{ croncord_secret_commands | to_json }}. Map names (letters, digits, ".", "_" and
      "-") to absolute paths, such as {"pass": "/usr/local/bin/read-pass"}.
    quiet: true
  when: croncord_secret_commands is truthy

- name: Check the Vault variables
  when: croncord_vault_settings.values() | select | list != []
  block:
    - name: Check the Vault address
      ansible.builtin.assert:
        that: croncord_vault_address is match(croncord_secure_url)
        fail_msg: >-
          croncord_vault_address must be an HTTPS URL without credentials, such as https://vault.example.com:8200.
          HTTP is allowed only for loopback addresses. On a host without Vault, unset all croncord_vault variables.
        quiet: true
      vars:
        croncord_secure_url: '(https://[^/@?#\s]+|http://(localhost|127[.][0-9.]+|\[::1\])(:[0-9]+)?)(/[^@?#\s]*)?$'

    - name: Check that Vault has one login method
      ansible.builtin.assert:
        that: croncord_login_counts in [[1, 0, 0], [0, 1, 1]]
        fail_msg: >-
          Vault needs exactly one login method. Set croncord_vault_token or croncord_vault_token_file. For an AppRole,
          set croncord_vault_role_id instead, with croncord_vault_secret_id or croncord_vault_secret_id_file.
        quiet: true
      vars:
        croncord_login_counts: >-
          {{ [[croncord_vault_token, croncord_vault_token_file], [croncord_vault_role_id],
              [croncord_vault_secret_id, croncord_vault_secret_id_file]]
             | map('select') | map('list') | map('length') | list }}

    - name: Check the path of the Vault credential
      ansible.builtin.assert:
        that: (croncord_vault_token_file or croncord_vault_secret_id_file or '/') is abs
        fail_msg: croncord_vault_token_file and croncord_vault_secret_id_file must be absolute paths on the host.
        quiet: true

    - name: Check the CA certificate of Vault
      ansible.builtin.assert:
        that: not croncord_vault_ca_cert or '-----BEGIN CERTIFICATE-----' in croncord_vault_ca_cert
        fail_msg: croncord_vault_ca_cert must contain a PEM certificate, not a path. Read the file with lookup('file', PATH).
        quiet: true
