---
- name: Read the host's current secrets
  ansible.builtin.slurp:
    src: "{{ item }}"
  loop:
    - "{{ croncord_secret_file }}"
    - "{{ croncord_token_file }}"
    - "{{ croncord_accept_secret_file }}"
  register: croncord_present
  failed_when: false
  no_log: true

- name: Record the host's current secrets
  ansible.builtin.set_fact:
    croncord_own_secret: "{{ croncord_present.results[0].content | default('') | b64decode | trim }}"
    croncord_own_bootstrap: "{{ croncord_present.results[1].content | default('') | b64decode | trim }}"
    croncord_own_accepted: "{{ croncord_present.results[2].content | default('') | b64decode | trim }}"
  no_log: true

- name: Collect the secrets of all members
  ansible.builtin.set_fact:
    croncord_known_secrets: "{{ croncord_present_members | map('extract', hostvars, 'croncord_own_secret') | select | unique }}"
    croncord_known_tokens: "{{ croncord_present_members | map('extract', hostvars, 'croncord_own_bootstrap') | select | unique }}"
  vars:
    croncord_present_members: "{{ ansible_play_hosts | reject('in', croncord_workers) | list }}"
  no_log: true

- name: Check that the cluster secret is unambiguous
  ansible.builtin.assert:
    that: croncord_secret | length > 0 or croncord_known_secrets | length <= 1
    fail_msg: >-
      The hosts have different cluster secrets, so a secret rotation was interrupted. Repeat the unfinished
      step with the same values of croncord_secret and croncord_accept_secret.
    quiet: true

# Hosts restart one at a time, so restarted nodes and the other nodes must accept each other's secret.
- name: Check that no step of the secret rotation is skipped
  ansible.builtin.assert:
    that:
      - croncord_wanted_secret in [croncord_own_secret, croncord_own_accepted]
      - croncord_own_secret in [croncord_wanted_secret, croncord_accept_secret]
    fail_msg: >-
      The cluster secret on {{ inventory_hostname }} differs from the requested one, so a restart would disconnect
      it from the other nodes. Follow "Rotating the cluster secret" in deploy/ansible/README.md.
    quiet: true
  vars:
    croncord_wanted_secret: "{{ croncord_secret or croncord_known_secrets | first }}"
  when: croncord_own_secret | length > 0

# A missing host may be the only one that has the existing secret.
- name: Check that all members are in the play before generating a secret
  ansible.builtin.assert:
    that: croncord_members | difference(ansible_play_hosts) | length == 0
    fail_msg: >-
      No member in this play has a cluster secret, and a new one is generated only when all members are present
      (missing: {{ croncord_members | difference(ansible_play_hosts) | join(', ') }}). Run the playbook on all
      hosts, or set croncord_secret.
    quiet: true
  when:
    - not croncord_secret
    - not croncord_known_secrets

- name: Choose the secret and the first admin token
  ansible.builtin.set_fact:
    croncord_chosen_secret: "{{ croncord_secret or croncord_known_secrets | first | default(croncord_new_secret, true) }}"
    croncord_chosen_token: "{{ croncord_bootstrap_token or croncord_known_tokens | first | default(croncord_new_token, true) }}"
  vars:
    croncord_new_secret: "{{ lookup('ansible.builtin.password', '/dev/null', length=43, chars=['ascii_letters', 'digits']) }}"
    croncord_new_token: "{{ lookup('ansible.builtin.password', '/dev/null', length=43, chars=['ascii_letters', 'digits']) }}"
  run_once: true
  no_log: true

- name: Write the cluster secrets
  ansible.builtin.include_tasks: secret_files.yml

- name: Write the first admin token
  ansible.builtin.copy:
    content: "{{ croncord_chosen_token }}\n"
    dest: "{{ croncord_token_file }}"
    owner: "{{ croncord_owner }}"
    group: root
    mode: "0600"
  diff: false
  no_log: true

- name: Save the admin token on the control node
  ansible.builtin.copy:
    content: "{{ croncord_chosen_token }}\n"
    dest: "{{ croncord_token_path | expanduser | realpath }}"
    mode: "0600"
  delegate_to: localhost
  become: false
  run_once: true
  diff: false
  no_log: true
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
  when: croncord_token_path | length > 0
