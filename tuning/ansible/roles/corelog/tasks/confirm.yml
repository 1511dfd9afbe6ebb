- name: Wait for each node
  ansible.builtin.include_tasks: await.yml
  loop: "{{ corelog_server.nodes }}"
  loop_control:
    loop_var: corelog_node
    label: "{{ corelog_node.unit }}"

- name: Read the cluster's id
  ansible.builtin.import_tasks: survey.yml

# A later run then notices a directory of another cluster, also if no other directory is left to compare it with.
- name: Record the cluster's id
  ansible.builtin.copy:
    content: "{{ corelog_server.nodes[0].cluster }}\n"
    dest: /etc/corelog/cluster-id
    mode: "0644"

- name: Wait until the cluster is healthy
  ansible.builtin.command:
    argv: ["{{ corelog_server.program }}", cluster, health, --bootstrap, "{{ corelog_bootstrap }}"]
  environment:
    CORELOG_SECURITY__DIR: "{{ corelog_server.nodes[0].security_dir }}"
  register: corelog_health
  until: corelog_health.rc == 0
  retries: "{{ corelog_poll_count }}"
  delay: "{{ corelog_poll_seconds }}"
  changed_when: false
  when: inventory_hostname == groups.corelog[0]

- name: Show the cluster's health
  ansible.builtin.debug:
    msg: "{{ corelog_health.stdout }}"
  when: inventory_hostname == groups.corelog[0]
