---
- name: Wait until the member has caught up with the leader, or the worker is connected
  croncord_ready:
    url: "{{ omit if croncord_is_worker else croncord_url }}"
    ca_path: "{{ croncord_trusted }}"
    seconds: "{{ croncord_ready_seconds }}"
