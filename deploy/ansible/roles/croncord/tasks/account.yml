---
# The node would create `croncord` itself, but the unit's restrictions make /etc read-only.
- name: Create the job user
  ansible.builtin.user:
    name: "{{ croncord_unix.job_user }}"
    comment: CronCord jobs
    system: true
    home: /var/lib/{{ 'croncord-jobs' if croncord_unix.job_user == 'croncord' else croncord_unix.job_user }}
    skeleton: /dev/null
    umask: "077"
    shell: /usr/sbin/nologin
  when: croncord_unix.job_user not in croncord_found.accounts

- name: Add the job user to its groups
  ansible.builtin.user:
    name: "{{ croncord_unix.job_user }}"
    create_home: false
    groups: "{{ croncord_job_groups }}"
    append: true
  when: croncord_job_groups | length > 0

- name: Look up the user of rootless Podman
  ansible.builtin.user:
    name: "{{ croncord_unix.podman_user }}"
    system: true
    create_home: false
  register: croncord_podman_account
  when: croncord_is_rootless
