# The part that runs on all servers at once. It stops no node.
- name: Refuse a run that can't be safe
  ansible.builtin.import_tasks: check.yml

- name: Install the package
  ansible.builtin.import_tasks: install.yml

- name: Divide the CPUs, which needs the program
  ansible.builtin.import_tasks: survey.yml

- name: Prepare each node's settings
  ansible.builtin.include_tasks: stage.yml
  loop: "{{ corelog_server.nodes }}"
  loop_control:
    loop_var: corelog_node
    label: "{{ corelog_node.unit }}"

- name: Tune the host
  ansible.builtin.import_tasks: tune.yml
  when: corelog_tune | bool

- name: Find the nodes whose settings have changed
  ansible.builtin.import_tasks: survey.yml

# On all servers before any is awaited, because a node needs the others to become ready.
- name: Start each member that is stopped
  ansible.builtin.include_tasks: start.yml
  loop: "{{ corelog_server.nodes | selectattr('must_start') }}"
  loop_control:
    loop_var: corelog_node
    label: "{{ corelog_node.unit }}"
