---
# systemd retries a failed start, for example while scripts of the previous daemon occupy its cgroup. ready.yml runs
# next and reports a lasting failure with the end of the daemon log.
- name: Start the service
  ansible.builtin.systemd_service:
    name: croncord.service
    state: started
  register: croncord_started
  failed_when: croncord_started is failed and 'Unable to start' not in croncord_started.msg
