---
- name: Prepare the package
  ansible.builtin.include_tasks: package.yml
  when: croncord_is_packaged

- name: Prepare the virtual environment
  ansible.builtin.include_tasks: wheel.yml
  when: not croncord_is_packaged
