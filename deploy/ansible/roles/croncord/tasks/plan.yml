---
# Changes no host. Sets croncord_plan.
- name: Check that the hosts form one cluster
  ansible.builtin.fail:
    msg: "{{ croncord_cluster.problems | join(' ') }}"
  run_once: true
  when: croncord_cluster.problems | length > 0

- name: Report the differences between the inventory and the cluster
  ansible.builtin.debug:
    msg: "{{ croncord_cluster.notes }}"
  run_once: true
  when: croncord_cluster.notes | length > 0

- name: Skip hosts that were removed from the cluster
  ansible.builtin.meta: end_host
  when: inventory_hostname in croncord_cluster.removed

- name: Read the cluster secret and the first admin token from a member
  croncord_info:
    config_dir: "{{ hostvars[croncord_cluster.holder.host].croncord_config_dir | default(croncord_config_dir) }}"
    data_dir: "{{ croncord_cluster.holder.data_dir }}"
    install_dir: "{{ croncord_install_dir }}"
    credentials: true
  delegate_to: "{{ croncord_cluster.holder.host }}"
  register: croncord_credentials
  run_once: true
  no_log: true

# A cluster accepts this token only on its very first start, so an adopted cluster has none.
- name: Choose the first admin token
  ansible.builtin.set_fact:
    croncord_admin_token: >-
      {{ (croncord_bootstrap_token or croncord_credentials.token
          or lookup('ansible.builtin.password', '/dev/null', length=43, chars=['ascii_letters', 'digits']))
         if croncord_cluster.founder or croncord_credentials.token else '' }}
  run_once: true
  no_log: true

- name: Plan the node's settings and files
  croncord_plan:
    node: "{{ croncord_found }}"
    cluster: "{{ croncord_cluster }}"
    wanted: "{{ croncord_wanted }}"
  register: croncord_plan
  no_log: true

- name: Check that the host can be changed safely
  ansible.builtin.fail:
    msg: "{{ croncord_problems | join(' ') }}"
  when: croncord_problems | length > 0
  vars:
    croncord_problems: "{{ croncord_plan.problems + croncord_mistakes | selectattr('if') | map(attribute='text') | list }}"
    croncord_mistakes:
      - if: "{{ inventory_hostname not in croncord_hosts }}"
        text: This host is not in the inventory group {{ croncord_group }}.
      - if: "{{ not croncord_wheel_look.stat.exists | default(true) }}"
        text: "{{ croncord_wheel }} does not exist on the control node. Build it with `make wheel`."
      - if: "{{ croncord_release | length > 0 and not croncord_found.is_installed }}"
        text: >-
          Release {{ croncord_release }} is not installed, or no longer runs. This host has {{ croncord_found.releases }}.
          To install it again, set croncord_wheel or croncord_version instead.
      - if: "{{ croncord_is_packaged and croncord_package_is_file and croncord_package_name is not match('croncord[-_][0-9]') }}"
        text: The role reads the version from the name of {{ croncord_package }}. Restore the name that `make` gave it.
