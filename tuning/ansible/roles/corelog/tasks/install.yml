- name: Create the folder for the package
  ansible.builtin.file:
    path: /var/cache/corelog
    state: directory
    mode: "0755"

- name: Copy the package
  ansible.builtin.copy:
    src: "{{ corelog_package }}"
    dest: /var/cache/corelog/package{{ corelog_package | splitext | last }}
    mode: "0644"
  diff: false
  register: corelog_copy

- name: Install the package, with the unit masked
  ansible.builtin.script:
    cmd: >-
      install /var/cache/corelog/package{{ corelog_package | splitext | last }}
      {{ corelog_copy.checksum }} {{ corelog_downgrade | bool }}
  register: corelog_install
  changed_when: "'installed the package' in corelog_install.stdout"

- name: Add the unit for further nodes, which the packages of 0.6 lack
  ansible.builtin.copy:
    src: corelog@.service
    dest: /usr{{ '/local' if corelog_package.endswith('.tar.gz') else '' }}/lib/systemd/system/
    force: false
    mode: "0644"
  register: corelog_template

- name: Load that unit # noqa: no-handler
  ansible.builtin.systemd_service:
    daemon_reload: true
  when: corelog_template is changed

- name: Create the folder for the nodes' settings
  ansible.builtin.file:
    path: /etc/corelog/nodes
    state: directory
    group: corelog
    mode: "0750"
