---
# Sets croncord_present_tls (no, allow or require, from the host's current configuration) and croncord_scheme.
# In allow mode a node accepts both HTTP and HTTPS, so at each step one scheme works before and after the restart.
- name: Read the current configuration
  ansible.builtin.slurp:
    src: "{{ croncord_config_file }}"
  register: croncord_present_config
  failed_when: false

- name: Record the current TLS mode
  ansible.builtin.set_fact:
    croncord_present_tls: "{{ 'no' if croncord_no_tls else 'allow' if croncord_allows else 'require' }}"
    croncord_is_new: "{{ croncord_present_config.content is not defined }}"
  vars:
    croncord_settings: "{{ croncord_present_config.content | default('') | b64decode }}"
    croncord_no_tls: "{{ croncord_settings is not search('(?m)^tls_ca = ') }}"
    croncord_allows: "{{ croncord_settings is search('(?m)^tls_mode = \"allow\"') }}"

- name: Choose HTTP or HTTPS for requests to the node
  ansible.builtin.set_fact:
    croncord_scheme: "{{ 'https' if croncord_requires or (croncord_will and croncord_present_tls == 'allow') else 'http' }}"
  vars:
    croncord_will: "{{ croncord_wanted_tls == 'require' }}"
    croncord_requires: "{{ croncord_will if croncord_is_new else croncord_present_tls == 'require' }}"
