---
# The cluster has one CA, stored on the control node or in a vault. Each host's key and certificate are generated
# on the control node and stored on the host. They are replaced only when the certificate no longer matches the
# host or expires within croncord_tls_renew_days. A worker that has its own key gets only the CA certificate.
- name: Read the host's current certificates
  ansible.builtin.slurp:
    src: "{{ item }}"
  loop:
    - "{{ croncord_ca_file }}"
    - "{{ croncord_cert_file }}"
  register: croncord_present_tls_files
  failed_when: false

- name: Look for the CA on the control node
  ansible.builtin.stat:
    path: "{{ croncord_tls_path }}/ca.pem"
    get_checksum: false
    get_mime: false
  register: croncord_authority_look
  delegate_to: localhost
  become: false
  run_once: true
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"

# A new CA would lock out every host whose certificate the first CA signed.
- name: Check that a new CA would not replace an existing one
  ansible.builtin.assert:
    that: croncord_present_tls_files.results[0].content is not defined
    fail_msg: >-
      {{ inventory_hostname }} already has certificates, but their CA is not in {{ croncord_tls_path }}.
      Copy ca.pem and ca.key from the control node that created them, or set croncord_tls_ca_cert and
      croncord_tls_ca_key.
    quiet: true
  when:
    - not croncord_tls_ca_cert
    - not croncord_authority_look.stat.exists

- name: Load or create the CA
  croncord_authority:
    path: "{{ croncord_tls_path }}"
  register: croncord_authority
  delegate_to: localhost
  become: false
  run_once: true
  no_log: true
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
  when: not croncord_tls_ca_cert

- name: Choose the CA
  ansible.builtin.set_fact:
    croncord_chosen_ca_cert: "{{ croncord_tls_ca_cert or croncord_authority.cert }}"
    croncord_chosen_ca_key: "{{ croncord_tls_ca_key or croncord_authority.key }}"
  no_log: true

- name: Issue a certificate if the host needs one
  croncord_certificate:
    authority_cert: "{{ croncord_chosen_ca_cert }}"
    authority_key: "{{ croncord_chosen_ca_key }}"
    name: "{{ croncord_name }}"
    hosts: "{{ [croncord_address, inventory_hostname] + croncord_tls_hosts }}"
    present: "{{ croncord_present_tls_files.results[1].content | default('') | b64decode }}"
    days: "{{ croncord_tls_days }}"
    renew_within_days: "{{ croncord_tls_renew_days }}"
  register: croncord_certificate
  delegate_to: localhost
  become: false
  no_log: true
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
  when:
    - croncord_chosen_ca_cert | length > 0  # check mode does not create the CA
    - croncord_gets_secret

- name: Write the CA certificate
  ansible.builtin.copy:
    content: "{{ croncord_chosen_ca_cert | trim }}\n"
    dest: "{{ croncord_ca_file }}"
    owner: root
    group: root
    mode: "0644"
  notify: Reload the certificates
  when: croncord_chosen_ca_cert | length > 0

- name: Write the host's key and certificate
  ansible.builtin.copy:
    content: "{{ item.content }}"
    dest: "{{ item.path }}"
    owner: "{{ croncord_owner }}"
    group: root
    mode: "0600"
  loop:
    - {path: "{{ croncord_key_file }}", content: "{{ croncord_certificate.key | default('') }}"}
    - {path: "{{ croncord_cert_file }}", content: "{{ croncord_certificate.cert | default('') }}"}
  loop_control:
    label: "{{ item.path }}"
  diff: false
  no_log: true
  notify: Reload the certificates
  when: croncord_certificate.cert | default('') | length > 0
