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

# The members keep the file of the first admin token after a restore or a revocation.
- name: Check the first admin token before saving it
  croncord_admin_token:
    data_dir: "{{ croncord_cluster.contact.data_dir }}"
    token: "{{ croncord_admin_token }}"
    seconds: "{{ croncord_ready_seconds }}"
  delegate_to: "{{ croncord_cluster.contact.host }}"
  register: croncord_first_token
  run_once: true
  when:
    - croncord_admin_token | default('') | length > 0 and croncord_cluster.ready | length > 0
    - croncord_token_path | length > 0 and croncord_saved_token_path is not exists

- name: Report that no admin token is saved
  ansible.builtin.debug:
    msg: >-
      The cluster no longer accepts its first admin token, so {{ croncord_saved_token_path }} is not created.
      Run `croncord token create NAME --role admin` on a member, and save the token there.
  run_once: true
  when: not croncord_first_token.is_accepted | default(true)

- name: Save the admin token and the CA certificate on the control node
  ansible.builtin.copy:
    content: "{{ croncord_saved[item].content }}\n"
    dest: "{{ croncord_saved[item].dest }}"
    mode: "0600"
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
        content: >-
          {{ croncord_admin_token | default('')
             if croncord_token_path and (croncord_cluster.founder or croncord_first_token.is_accepted | default(false)) else '' }}
        dest: "{{ croncord_saved_token_path }}"
      ca:  # a CA with its key is the user's
        content: "{{ '' if croncord_tls_ca_cert or (croncord_tls_path ~ '/ca.key') is exists else croncord_cluster.ca }}"
        dest: "{{ croncord_tls_path }}/ca.pem"
  when: croncord_saved[item].content | length > 0
