---
- name: Create the directory for the CA certificate
  ansible.builtin.file:
    path: "{{ croncord_tls_path }}"
    state: directory
    mode: "0700"
  delegate_to: localhost
  become: false
  run_once: true
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
  when: croncord_cluster.ca | length > 0 and not croncord_tls_ca_cert and croncord_tls_path is not exists

- name: Save the admin token and the CA certificate on the control node
  ansible.builtin.copy:
    content: "{{ croncord_saved[item].content }}\n"
    dest: "{{ croncord_saved[item].dest }}"
    mode: "0600"
    # The file may have the token of a restored backup, which new hosts do not know.
    force: "{{ item == 'ca' or croncord_cluster.founder | length > 0 }}"
    backup: true
  loop: [token, ca]
  delegate_to: localhost
  become: false
  run_once: true
  diff: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    croncord_saved:
      token:
        content: "{{ croncord_admin_token | default('') if croncord_token_path else '' }}"
        dest: "{{ croncord_token_path | expanduser | realpath }}"
      ca:  # a CA with its key is the user's
        content: "{{ '' if croncord_tls_ca_cert or (croncord_tls_path ~ '/ca.key') is exists else croncord_cluster.ca }}"
        dest: "{{ croncord_tls_path }}/ca.pem"
  when: croncord_saved[item].content | length > 0
