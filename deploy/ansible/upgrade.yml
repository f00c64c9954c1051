---
# Like site.yml, but only starts if every host is reachable and every member is healthy.
# To roll back: -e croncord_release=<a directory name in /opt/croncord>.
- name: Upgrade CronCord
  hosts: "{{ croncord_group | default('croncord') }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  vars:
    croncord_is_upgrade: true
  roles:
    - role: croncord
  post_tasks:
    - name: Show the running release
      ansible.builtin.debug:
        msg: "{{ inventory_hostname }} is running {{ croncord_wanted_release }}"
      when: not ansible_check_mode
