---
- name: Inspect the hosts
  ansible.builtin.import_tasks: look.yml

- name: Check and change the hosts
  any_errors_fatal: true
  block:
    - name: Decide what to do, or refuse
      ansible.builtin.import_tasks: plan.yml

    - name: Prepare what the host lacks
      ansible.builtin.include_tasks: "{{ croncord_step }}.yml"
      loop: "{{ croncord_steps | dict2items | selectattr('value') | map(attribute='key') | list }}"
      loop_control:
        loop_var: croncord_step
      vars:
        croncord_steps:
          account: >-
            {{ croncord_unix.job_user not in croncord_found.accounts or croncord_job_groups | length > 0 or croncord_is_rootless }}
          certificates: "{{ croncord_plan.certificates | length > 0 }}"
          package: "{{ croncord_is_packaged and (not croncord_package_is_file or croncord_package_is_due) }}"
          install: "{{ not (croncord_is_packaged or ansible_check_mode or croncord_found.is_installed) }}"
          container_runtime: "{{ croncord_runtime != 'none' }}"
          git: "{{ croncord_install_git | bool and not croncord_is_worker }}"

    # A single member raises the level when it starts, and the second secret may be the last copy of the old one.
    - name: Hold the feature level, and re-encrypt what needs a cluster secret that is about to be removed
      croncord_policy:
        data_dir: "{{ croncord_cluster.contact.data_dir }}"
        hold_level: "{{ true if croncord_holds else omit }}"
        reseal: "{{ croncord_drops_secret }}"
        seconds: "{{ croncord_ready_seconds }}"
      delegate_to: "{{ croncord_cluster.contact.host }}"
      vars:
        croncord_drops_secret: "{{ ansible_play_batch | map('extract', hostvars, ['croncord_plan', 'drops_secret']) is any }}"
      run_once: true
      when: croncord_cluster.ready | length > 0 and (croncord_holds or croncord_drops_secret)

    - name: Configure the nodes that can change without downtime
      ansible.builtin.import_tasks: node.yml

    - name: Set up rootless Podman
      ansible.builtin.include_tasks: rootless.yml
      when: croncord_is_rootless

    - name: Save the admin token and the CA certificate
      ansible.builtin.import_tasks: save.yml

    - name: Order the remaining steps
      ansible.builtin.set_fact:
        croncord_must_start: "{{ ansible_play_batch | map('extract', hostvars, ['croncord_plan', 'must_start']) is any }}"
        croncord_turns: "{{ croncord_cluster.turns | map('intersect', croncord_waiting) | select | list }}"
        croncord_has_changed: "{{ croncord_waiting | length > 0 or croncord_results | map(attribute='changed') is any }}"
      vars:
        croncord_results: "{{ ansible_play_batch | map('extract', hostvars, 'croncord_applied') | list }}"
        croncord_waiting: "{{ ansible_play_batch | zip(croncord_results) | selectattr('1.needs_turn') | map('first') | list }}"
      run_once: true

    - name: Start the cluster and add the new hosts
      ansible.builtin.include_tasks: add.yml
      when: croncord_must_start and not ansible_check_mode

    - name: Restart the members one at a time, the leader last, then the workers in batches
      ansible.builtin.include_tasks: turn.yml
      loop: "{{ croncord_turns }}"
      loop_control:
        loop_var: croncord_turn

    - name: Apply the feature level hold, labels, reservations and the key requirement
      croncord_policy:
        data_dir: "{{ croncord_cluster.contact.data_dir }}"
        hold_level: "{{ croncord_hold_level if croncord_hold_level | string else omit }}"
        level_before: "{{ croncord_cluster.level }}"
        nodes: "{{ ansible_play_batch | map('extract', hostvars, ['croncord_plan', 'terms']) | list }}"
        require_keys: "{{ croncord_require_node_keys if croncord_require_node_keys | string else omit }}"
        seconds: "{{ croncord_ready_seconds }}"
      delegate_to: "{{ croncord_cluster.contact.host }}"
      register: croncord_policy_applied
      run_once: true
      when: croncord_cluster.ready | length > 0 or not ansible_check_mode

    - name: Delete the cluster secret and its copies from a worker that has its own key
      croncord_secret_cleanup:
        config_dir: "{{ croncord_config_dir }}"
        data_dir: "{{ croncord_data_dir }}"
      when: croncord_plan.has_only_key

    - name: Remove the oldest releases and the copy of the package
      ansible.builtin.file:
        path: "{{ croncord_install_dir }}/{{ item }}"
        state: absent
      loop: >-
        {{ (croncord_found.releases | reject('equalto', croncord_home | basename) | list)[croncord_keep_releases | int - 1 :]
           + ([croncord_package_name] if croncord_package_is_file and croncord_package_is_due else []) }}
