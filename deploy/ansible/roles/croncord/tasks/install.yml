---
- name: Create the installation directories
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    owner: root
    group: root
    mode: "0755"
  loop:
    - "{{ croncord_install_dir }}"
    - "{{ croncord_install_dir }}/wheels"

- name: Remove the files of an interrupted installation
  ansible.builtin.file:
    path: "{{ croncord_install_dir }}/{{ croncord_wanted_release }}"
    state: absent

- name: Copy the wheel
  ansible.builtin.copy:
    src: "{{ croncord_wheel | expanduser | realpath }}"
    dest: "{{ croncord_install_dir }}/wheels/{{ croncord_wheel | basename }}"
    owner: root
    group: root
    mode: "0644"
  when:
    - croncord_wheel | length > 0
    - not ansible_check_mode

- name: Copy the wheelhouse
  ansible.builtin.copy:
    src: "{{ croncord_wheelhouse | expanduser | realpath }}/"
    dest: "{{ croncord_install_dir }}/wheels/house/"
    owner: root
    group: root
    mode: "0644"
    directory_mode: "0755"
  when:
    - croncord_wheelhouse | length > 0
    - not ansible_check_mode

- name: Create the virtual environment
  ansible.builtin.command:
    argv: ["{{ croncord_python }}", -m, venv, "{{ croncord_install_dir }}/{{ croncord_wanted_release }}"]
    creates: "{{ croncord_install_dir }}/{{ croncord_wanted_release }}/bin/python"

- name: Install the Python packages
  when: not ansible_check_mode
  vars:
    croncord_pip:
      - "{{ croncord_install_dir }}/{{ croncord_wanted_release }}/bin/python"
      - -m
      - pip
      - install
      - --quiet
      - --disable-pip-version-check
      - --no-input
    croncord_pip_source: >-
      {{ ['--no-index', '--find-links', croncord_install_dir ~ '/wheels/house'] if croncord_wheelhouse
         else ['--index-url', croncord_index_url] if croncord_index_url else [] }}
    croncord_pip_extras: >-
      {{ '[yaml]' if not croncord_wheelhouse
         or query('ansible.builtin.fileglob', (croncord_wheelhouse | expanduser | realpath) ~ '/*')
            | select('search', '(?i)/pyyaml-') | list
         else '' }}
    croncord_pip_what: >-
      {{ croncord_install_dir ~ '/wheels/' ~ (croncord_wheel | basename) ~ croncord_pip_extras if croncord_wheel
         else 'croncord' ~ croncord_pip_extras ~ '==' ~ croncord_version }}
    # A wheelhouse already determines the versions.
    croncord_pip_is_locked: "{{ croncord_use_lock_file | bool and not croncord_wheelhouse }}"
  block:
    - name: Install CronCord alone, for the lock file in its wheel
      ansible.builtin.command:
        argv: "{{ croncord_pip + croncord_pip_source + ['--no-deps', croncord_pip_what] }}"
      changed_when: true
      when: croncord_pip_is_locked | bool

    # Releases before 0.5 have none.
    - name: Find the lock file
      ansible.builtin.command:
        argv:
          - find
          - "{{ croncord_install_dir }}/{{ croncord_wanted_release }}"
          - -path
          - "*/site-packages/croncord/constraints.txt"
      register: croncord_lock_file
      changed_when: false
      when: croncord_pip_is_locked | bool

    # Variables, not options, so that they also apply to the build of pysyncobj, with any version of pip.
    - name: Install CronCord and its dependencies
      ansible.builtin.command:
        argv: "{{ croncord_pip + croncord_pip_source + [croncord_pip_what] }}"
      environment: "{{ croncord_pip_constraints if croncord_lock_file.stdout | default('') else {} }}"
      changed_when: true
      vars:
        croncord_pip_constraints:
          PIP_CONSTRAINT: "{{ croncord_lock_file.stdout }}"
          PIP_BUILD_CONSTRAINT: "{{ croncord_lock_file.stdout }}"
          PIP_USE_PEP517: "1"

- name: Check that the croncord command runs
  ansible.builtin.command:
    argv: ["{{ croncord_install_dir }}/{{ croncord_wanted_release }}/bin/croncord", --help]
  changed_when: false

- name: Mark the release as complete
  ansible.builtin.copy:
    content: ""
    dest: "{{ croncord_install_dir }}/{{ croncord_wanted_release }}/.complete"
    owner: root
    group: root
    mode: "0644"
  when: not ansible_check_mode

- name: Remove the copied wheels
  ansible.builtin.file:
    path: "{{ croncord_install_dir }}/wheels"
    state: absent
