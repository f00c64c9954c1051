---
- name: Check that a package, wheel, version or release is specified
  ansible.builtin.assert:
    that: (croncord_package ~ croncord_wheel ~ croncord_version ~ croncord_release) | length > 0
    fail_msg: >-
      Nothing to install. Set croncord_package (a file from `make deb` or `make rpm`, or a package name in your
      repository), croncord_wheel (a file from `make wheel`), croncord_version (a version in a package index), or
      croncord_release (a release that is still installed on the hosts).
    quiet: true

- name: Check that the host is in the cluster's inventory group
  ansible.builtin.assert:
    that: inventory_hostname in croncord_hosts
    fail_msg: "{{ inventory_hostname }} is not in the inventory group {{ croncord_group }}."
    quiet: true

- name: Check that the package supports the user in croncord_run_as
  ansible.builtin.assert:
    that: croncord_run_as in ['root', 'croncord']
    fail_msg: >-
      croncord_run_as is {{ croncord_run_as }}, but the package can only run as croncord or root. Change
      croncord_run_as, or install from a wheel.
    quiet: true
  when: croncord_is_packaged

# With auto, a worker remains a worker, and the playbook would wait in vain for it to become a member.
- name: Check that an existing worker has an explicit croncord_role
  ansible.builtin.assert:
    that: croncord_seen.was != 'worker' or croncord_node_role != 'auto'
    fail_msg: >-
      {{ inventory_hostname }} is a worker, but its croncord_role is auto. Set croncord_role to worker to keep it a
      worker, or to voter or observer to make it a member.
    quiet: true

- name: Check the variables for container jobs and external secrets
  ansible.builtin.import_tasks: check_job_settings.yml

- name: Check the Python version and the venv module
  ansible.builtin.command:
    argv:
      - "{{ croncord_python }}"
      - -c
      - |
        import sys
        assert sys.version_info >= (3, 11), "CronCord requires Python 3.11 or newer, found " + sys.version
        try:
            import ensurepip, venv
        except ImportError:
            print("no venv")
  register: croncord_python_look
  changed_when: false
  check_mode: false
  when: not croncord_is_packaged

- name: Install the venv module
  ansible.builtin.package:
    name: "{{ croncord_venv_package }}"
    state: present
  when:
    - "'no venv' in croncord_python_look.stdout | default('')"
    - ansible_facts.os_family == 'Debian'

- name: Check that enabling or disabling TLS goes through the allow mode
  ansible.builtin.assert:
    that: "['no', 'require'] | difference([croncord_present_tls, croncord_wanted_tls]) | length > 0"
    fail_msg: >-
      {{ inventory_hostname }} {{ 'does not use TLS' if croncord_present_tls == 'no' else 'requires TLS' }} now, so
      restarting it with the new TLS setting would disconnect it from the other nodes. Run the playbook on all
      hosts with -e croncord_tls_mode=allow first, then again without that option.
    quiet: true
  when:
    - not croncord_is_new
    - not croncord_force | bool

- name: Check that the CA certificate and key are set together
  ansible.builtin.assert:
    that: (croncord_tls_ca_cert | length > 0) == (croncord_tls_ca_key | length > 0)
    fail_msg: Set both croncord_tls_ca_cert and croncord_tls_ca_key, or neither.
    quiet: true
