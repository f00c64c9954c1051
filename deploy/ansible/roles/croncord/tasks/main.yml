---
- name: Check that a package, wheel, version or release is specified
  ansible.builtin.assert:
    that: (croncord_package ~ croncord_wheel ~ croncord_version ~ croncord_release) | length > 0
    fail_msg: >-
      Nothing to install. Set croncord_package (a file from `make deb` or `make rpm`, or a package name in your
      repository), croncord_wheel (a file from `make wheel`), croncord_version (a version in a package index), or
      croncord_release (a release that is still installed on the hosts).
    quiet: true
  run_once: true

- name: Compute the checksum of the wheel
  ansible.builtin.stat:
    path: "{{ croncord_wheel | expanduser | realpath }}"
    checksum_algorithm: sha256
    get_mime: false
  register: croncord_wheel_look
  delegate_to: localhost
  become: false
  run_once: true
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
  when: croncord_wheel | length > 0 and (croncord_release ~ croncord_package) | length == 0

- name: Set up the cluster
  ansible.builtin.import_tasks: converge.yml

# Some steps depend on the results of others: the CA and the members' URLs exist once the nodes have joined, and a
# worker gives up the cluster secret once it has a key.
- name: Complete the changes
  ansible.builtin.include_tasks: converge.yml
  vars:
    croncord_is_second_pass: true
  when: (croncord_has_changed or croncord_policy_applied is changed) and not ansible_check_mode

- name: Say how to sign in for the first time
  when: croncord_cluster.ready | length > 0 and not ansible_check_mode
  run_once: true
  block:
    - name: Look for users
      ansible.builtin.command:
        argv: "{{ croncord_cluster.contact.program + ['user', 'list', '--json'] }}"
      environment:
        CRONCORD_DATA_DIR: "{{ croncord_cluster.contact.data_dir }}"
      delegate_to: "{{ croncord_cluster.contact.host }}"
      register: croncord_users
      changed_when: false
      failed_when: false  # without an answer, the advice is shown

    # Not the link itself: anyone who can read the playbook's log could use it.
    - name: Show how to sign in to the web UI
      ansible.builtin.debug:
        msg: >-
          {{ 'To create the first admin of the web UI, run this as root on ' ~ croncord_member.host
             ~ ', and open the link that it prints: ' ~ croncord_link_command if croncord_allows_passwords
             else 'Open ' ~ croncord_member_url ~ ', and sign in with single sign-on.' }}
      vars:
        croncord_member: "{{ croncord_cluster.contact }}"
        croncord_member_url: "{{ croncord_cluster.nodes[croncord_member.name].http }}"
        croncord_allows_passwords: "{{ hostvars[croncord_member.host].croncord_found.settings.password_sign_in | default(true) }}"
        # Without --url, the link has a loopback address. With a host name in it, the CLI needs to be given the token.
        croncord_link_command: >-
          CRONCORD_TOKEN_FILE={{ (croncord_member.data_dir ~ '/admin.token') | quote }} croncord setup-link --url {{ croncord_member_url | quote }}
          {{- ' --ca ' ~ (croncord_member.data_dir ~ '/ca.pem') | quote if croncord_member_url is match('https:') else '' }}
      when: croncord_users.rc | default(1) != 0 or not (croncord_users.stdout | from_json)['items']
