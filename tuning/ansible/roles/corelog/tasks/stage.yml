# The settings wait in a file of their own until the node starts. So a run that ends early leaves each node with the
# settings that it runs with, and the next run finds the nodes that are left.
- name: Check the names of the settings
  ansible.builtin.assert:
    that:
      - corelog_node_settings.keys() | intersect(corelog_reserved_settings) | length == 0
      - corelog_node_settings.values() | select('mapping') | length == 0
    fail_msg: Write settings with dots, as in log.level, and leave these to the role, {{ corelog_reserved_settings | join(', ') }}.
    quiet: true

- name: Keep the settings that were written by hand for {{ corelog_node.unit }}
  ansible.builtin.copy:
    src: "{{ corelog_node.config }}"
    remote_src: true
    dest: /etc/corelog/nodes/{{ corelog_node.index }}.before-ansible.toml
    mode: "0600"
  diff: false
  when: corelog_node.has_handwritten_settings

- name: Write the next settings of {{ corelog_node.unit }}
  ansible.builtin.template:
    src: node.toml.j2
    dest: "{{ corelog_node.next_config }}"
    mode: "0600"
  diff: false
  no_log: true

# A node without keys would fail this check. Its start makes the same checks, and stops no other node.
- name: Check the next settings of {{ corelog_node.unit }}
  ansible.builtin.command:
    argv: ["{{ corelog_server.program }}", config, check, "{{ corelog_node.next_config }}"]
  changed_when: false
  when: not corelog_node.must_join
