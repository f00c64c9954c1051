---
- name: Issue certificates from the CA on the control node
  croncord_certificate:
    provide: "{{ croncord_plan.certificates }}"
    tls_dir: "{{ croncord_tls_path }}"
    ca_cert: "{{ croncord_tls_ca_cert }}"
    ca_key: "{{ croncord_tls_ca_key }}"
    present: "{{ croncord_found.certificate }}"
    is_in_place: "{{ croncord_found.settings.tls_cert | default('') == croncord_config_dir ~ '/cert.pem' }}"
    keeps_names: "{{ croncord_found.is_adopted }}"
    name: "{{ croncord_name }}"
    hosts: "{{ [croncord_address, inventory_hostname] + (croncord_tls_hosts or []) }}"
    days: "{{ croncord_tls_days }}"
    renew_days: "{{ croncord_tls_renew_days }}"
    config_dir: "{{ croncord_config_dir }}"
    data_dir: "{{ croncord_data_dir }}"
  register: croncord_certificates
  no_log: true

- name: Check that the CA can be used
  ansible.builtin.fail:
    msg: "{{ croncord_certificates.problems | join(' ') }}"
  when: croncord_certificates.problems | length > 0
