---
# A job that can run on other nodes keeps its entry, unless the whole cluster is removed.
- name: Release the cron jobs and timers that the node has adopted
  ansible.builtin.script:
    cmd: >-
      release-entries {{ 'pinned' if croncord_cluster_remains else 'all' }}
      {{ croncord_found.program | map('quote') | join(' ') }}
    executable: /bin/sh
  register: croncord_released
  changed_when: croncord_released.stdout is search('Released [1-9]')

- name: Show the result of the release
  ansible.builtin.debug:
    msg: "{{ croncord_released.stdout_lines }}"
  when: croncord_released.stdout | default('') | trim | length > 0
