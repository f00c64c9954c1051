---
# A node that is not ready, or is about to be restarted, loads its certificates when it starts.
- name: Reload the certificates
  ansible.builtin.systemd_service:
    name: croncord.service
    state: reloaded
  when:
    - croncord_is_ready
    - not croncord_is_stale
