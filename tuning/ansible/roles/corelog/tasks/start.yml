# Starts a stopped node with its next settings. The unit changes only here, because systemd would apply a lower limit on
# memory to a running node at once.
- name: Create the folder for changes to {{ corelog_node.unit }}
  ansible.builtin.file:
    path: /etc/systemd/system/{{ corelog_node.unit }}.d
    state: directory
    mode: "0755"

- name: Set the drive and the memory of {{ corelog_node.unit }}
  ansible.builtin.template:
    src: node.conf.j2
    dest: /etc/systemd/system/{{ corelog_node.unit }}.d/ansible.conf
    mode: "0644"

- name: Apply the settings of {{ corelog_node.unit }}
  ansible.builtin.copy:
    src: "{{ corelog_node.next_config }}"
    remote_src: true
    dest: "{{ corelog_node.config }}"
    owner: root
    group: corelog
    mode: "0640"
  diff: false

# The unit allows five starts in five minutes. This fails for a unit that has never run.
- name: Reset the count of starts of {{ corelog_node.unit }} # noqa: command-instead-of-module
  ansible.builtin.command:
    argv: [systemctl, reset-failed, "{{ corelog_node.unit }}"]
  changed_when: false
  failed_when: false

- name: Start the node, or report why it fails
  block:
    - name: Start {{ corelog_node.unit }}
      ansible.builtin.systemd_service:
        name: "{{ corelog_node.unit }}"
        daemon_reload: true
        masked: false
        enabled: true
        state: started
  rescue:
    - name: Show the log of {{ corelog_node.unit }}
      ansible.builtin.command:
        argv: [journalctl, --unit, "{{ corelog_node.unit }}", --lines, "15", --no-pager]
      changed_when: false
      failed_when: true
