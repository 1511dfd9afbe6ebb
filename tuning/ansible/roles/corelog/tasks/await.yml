- name: Wait until clients are served by {{ corelog_node.unit }}
  ansible.builtin.command:
    argv:
      - "{{ corelog_server.program }}"
      - ready
      - --http={{ corelog_node_http }}
      - --wait={{ corelog_wait_seconds }}
  changed_when: false
