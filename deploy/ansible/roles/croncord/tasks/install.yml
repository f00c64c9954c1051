---
# Builds the virtual environment of a release beside the running one.
- name: Find a Python that is new enough
  ansible.builtin.command:
    argv: "{{ ['sh', '-c', croncord_find_python, 'sh'] + croncord_pythons }}"
  vars:
    croncord_find_python: |
      for python; do
        "$python" -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null && echo "$python" && break
      done
      exit 0
  register: croncord_python_found
  changed_when: false

- name: Check that the host has such a Python
  ansible.builtin.fail:
    msg: >-
      CronCord needs Python 3.11 or newer, which {{ croncord_pythons[0] }} on this host is not:
      install a newer one, such as python3.12, and
      {{ 'set croncord_python to it' if croncord_python else 'run the playbook again' }}.
  when: croncord_interpreter | length == 0

- name: Check the architecture, the Python version and the venv module
  ansible.builtin.command:
    argv:
      - "{{ croncord_interpreter }}"
      - -c
      - |
        import platform, sys
        print("%d.%d" % sys.version_info[:2])
        print(platform.machine())
        try:
            import ensurepip, venv
        except ImportError:
            print("no venv")
  register: croncord_python_look
  changed_when: false

- name: Install the venv module
  ansible.builtin.package:
    name: "{{ croncord_venv_package }}"
    state: present
  when: croncord_found.has_apt and 'no venv' in croncord_python_look.stdout

- name: Create the virtual environment
  ansible.builtin.command:
    argv: ["{{ croncord_interpreter }}", -m, venv, --clear, "{{ croncord_home }}"]
  changed_when: true

- name: Copy the wheel
  ansible.builtin.copy:
    src: "{{ croncord_wheel | expanduser | realpath }}"
    dest: "{{ croncord_wheels }}/"
    mode: "0644"
  when: croncord_wheel | length > 0

# As one archive: the copy module needs several connections for each file.
- name: Transfer the wheelhouse
  when: croncord_wheelhouse | length > 0
  block:
    - name: Pack the wheelhouse
      ansible.builtin.command:
        argv: ["{{ ansible_playbook_python }}", -c, "{{ croncord_pack }}", "{{ croncord_wheelhouse_path }}"]
      vars:
        ansible_python_interpreter: "{{ ansible_playbook_python }}"
        croncord_pack: |
          import os, shutil, sys, tempfile
          directory, name = os.path.split(sys.argv[1])
          print(shutil.make_archive(tempfile.mkdtemp() + "/wheels", "tar", directory, name))
      register: croncord_packed
      delegate_to: localhost
      become: false
      changed_when: false

    - name: Copy the wheelhouse
      ansible.builtin.copy:
        src: "{{ croncord_packed.stdout }}"
        dest: "{{ croncord_wheels }}/"
        mode: "0644"

    - name: Unpack the wheelhouse
      ansible.builtin.command:
        argv: ["{{ croncord_interpreter }}", -m, tarfile, -e, "{{ croncord_wheels }}/wheels.tar", "{{ croncord_wheels }}"]
      changed_when: true
  always:
    - name: Remove the archive from the control node
      ansible.builtin.file:
        path: "{{ croncord_packed.stdout | dirname }}"
        state: absent
      vars:
        ansible_python_interpreter: "{{ ansible_playbook_python }}"
      delegate_to: localhost
      become: false
      changed_when: false
      when: croncord_packed.stdout | default('') | length > 0

- name: Install the Python packages
  vars:
    croncord_pip:
      - "{{ croncord_home }}/bin/python"
      - -m
      - pip
      - install
      - --quiet
      - --disable-pip-version-check
      - --no-input
    croncord_pip_source: >-
      {{ ['--no-index', '--find-links', croncord_wheels ~ '/' ~ (croncord_wheelhouse_path | basename)] if croncord_wheelhouse
         else ['--index-url', croncord_index_url] if croncord_index_url else [] }}
    croncord_pip_extras: >-
      {{ '[yaml]' if not croncord_wheelhouse
         or query('ansible.builtin.fileglob', croncord_wheelhouse_path ~ '/*')
            | select('search', '(?i)/pyyaml-') | list
         else '' }}
    croncord_pip_what: >-
      {{ croncord_wheels ~ '/' ~ (croncord_wheel | basename) ~ croncord_pip_extras if croncord_wheel
         else 'croncord' ~ croncord_pip_extras ~ '==' ~ croncord_version }}
    # A wheelhouse already determines the versions.
    croncord_pip_is_locked: "{{ croncord_use_lock_file | bool and not croncord_wheelhouse }}"
  block:
    - name: Install CronCord alone, for the lock file in its wheel
      ansible.builtin.command:
        argv: "{{ croncord_pip + croncord_pip_source + ['--no-deps', croncord_pip_what] }}"
      changed_when: true
      when: croncord_pip_is_locked | bool

    - name: Find the lock file
      ansible.builtin.command:
        argv:
          - find
          - "{{ croncord_home }}"
          - -path
          - "*/site-packages/croncord/constraints.txt"
      register: croncord_lock_file
      changed_when: false
      when: croncord_pip_is_locked | bool

    # Variables, not options, so that they also apply to the build of pysyncobj, with any version of pip.
    - name: Install CronCord and its dependencies
      ansible.builtin.command:
        argv: "{{ croncord_pip + croncord_pip_source + [croncord_pip_what] }}"
      environment: "{{ croncord_pip_constraints if croncord_pip_is_locked | bool else {} }}"
      register: croncord_pip_result
      changed_when: true
      failed_when: croncord_pip_result.rc != 0 and not (croncord_wheelhouse and 'No matching distribution' in croncord_pip_result.stderr)
      vars:
        croncord_pip_constraints:
          PIP_CONSTRAINT: "{{ croncord_lock_file.stdout }}"
          PIP_BUILD_CONSTRAINT: "{{ croncord_lock_file.stdout }}"
          PIP_USE_PEP517: "1"

- name: Check that the wheelhouse fits the host
  ansible.builtin.fail:
    msg: >-
      The wheelhouse lacks a library for this host's Python or architecture. Build it with
      `make wheelhouse WHEELHOUSE_PYTHON={{ croncord_python_look.stdout_lines[0] }}
      WHEELHOUSE_ARCH={{ croncord_python_look.stdout_lines[1] }}`. {{ croncord_pip_result.stderr }}
  when: croncord_pip_result.rc != 0

- name: Check that the croncord command runs, remove the wheels and mark the release as complete
  ansible.builtin.shell:
    cmd: bin/croncord --help >/dev/null && rm -rf wheels && touch .complete
    chdir: "{{ croncord_home }}"
  changed_when: true
