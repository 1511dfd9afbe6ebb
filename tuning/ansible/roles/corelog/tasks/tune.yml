- name: Create the folder for changes to corelog-tune.service
  ansible.builtin.file:
    path: /etc/systemd/system/corelog-tune.service.d
    state: directory
    mode: "0755"

- name: Name the drives and CPUs to tune for
  ansible.builtin.template:
    src: tune.conf.j2
    dest: /etc/systemd/system/corelog-tune.service.d/ansible.conf
    mode: "0644"
  register: corelog_tuning

- name: Tune at each boot
  ansible.builtin.systemd_service:
    name: corelog-tune.service
    enabled: true
    daemon_reload: "{{ corelog_tuning is changed }}"

# In a container, systemd skips the unit, and each start would count as a change.
- name: Tune now
  ansible.builtin.systemd_service:
    name: corelog-tune.service
    state: "{{ 'restarted' if corelog_tuning is changed else 'started' }}"
  changed_when: corelog_tuning is changed

- name: Read the result of the tuning, which names what the kernel has refused # noqa: no-handler
  ansible.builtin.shell:
    cmd: |
      id=$(systemctl show --value --property InvocationID corelog-tune.service)
      [ -z "$id" ] || journalctl --output cat "_SYSTEMD_INVOCATION_ID=$id"
  register: corelog_tuned
  changed_when: false
  when: corelog_tuning is changed

- name: Show the result of the tuning
  ansible.builtin.debug:
    msg: "{{ corelog_tuned.stdout }}"
  when: corelog_tuned.stdout | default('') | length > 0
