---
# Only a node with an empty data directory uses this file, so a change does not cause a restart.
- name: Write the join addresses
  ansible.builtin.template:
    src: join.env.j2
    dest: "{{ croncord_join_file }}"
    owner: root
    group: root
    mode: "0644"
  diff: false  # an interrupted run may have left a join token in the file
