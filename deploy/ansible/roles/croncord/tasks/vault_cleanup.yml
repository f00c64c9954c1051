---
# Runs after the restart, because the node uses the previous files until then.
- name: Remove the Vault files that are no longer configured
  ansible.builtin.file:
    path: "{{ item }}"
    state: absent
  loop: "{{ croncord_vault_paths.values() | reject('in', croncord_vault_settings.values() | list) | list }}"
