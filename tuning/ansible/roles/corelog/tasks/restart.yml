# One node at a time, also on a server with several: version 0.6 judges only one, and may have put two replicas of a
# partition on one server.
- name: Find out whether clients are served by {{ corelog_node.unit }}
  ansible.builtin.command:
    argv: ["{{ corelog_server.program }}", ready, "--http={{ corelog_node_http }}"]
  register: corelog_serving
  changed_when: false
  failed_when: false
  when: corelog_accept_pause | bool

- name: Wait until the cluster can do without {{ corelog_node.unit }}
  ansible.builtin.command:
    cmd: >-
      {{ corelog_server.program }} cluster may-stop {{ corelog_node.id }} --bootstrap {{ corelog_bootstrap }}
      {{ '--accept-pause' if corelog_accept_pause | bool else '' }}
  environment:
    CORELOG_SECURITY__DIR: "{{ corelog_node.security_dir }}"
  register: corelog_verdict
  # The command names that flag if waiting doesn't help.
  until: corelog_may_stop or '--accept-pause' in corelog_verdict.stdout
  retries: "{{ corelog_poll_count }}"
  delay: "{{ corelog_poll_seconds }}"
  changed_when: false
  ignore_errors: true

- name: End the run at a node that may not stop
  ansible.builtin.assert:
    that: corelog_may_stop
    fail_msg: >-
      Node {{ corelog_node.id }} may not stop, so it and the nodes after it were not restarted:
      {{ corelog_verdict.stdout | replace('--accept-pause', '-e corelog_accept_pause=true') }} {{ corelog_verdict.stderr }}
    quiet: true

- name: Stop {{ corelog_node.unit }}
  ansible.builtin.systemd_service:
    name: "{{ corelog_node.unit }}"
    state: stopped

- name: Start the node
  ansible.builtin.import_tasks: start.yml

- name: Wait for the node
  ansible.builtin.import_tasks: await.yml
