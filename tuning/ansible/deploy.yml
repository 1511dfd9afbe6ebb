# Deploys, grows, reconfigures and upgrades the cluster of the group `corelog`: see docs/deploy.md.
- name: Check and prepare all servers
  hosts: corelog
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - corelog

# Before the restarts, because no node may stop while a replaced one lacks its replicas.
- name: Let the empty nodes join
  hosts: corelog
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Join each empty node
      ansible.builtin.import_role:
        name: corelog
        tasks_from: join

- name: Restart one server after the other
  hosts: corelog
  become: true
  gather_facts: false
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Restart each node that runs an earlier program or earlier settings
      ansible.builtin.include_role:
        name: corelog
        tasks_from: restart
      loop: "{{ corelog_server.nodes | selectattr('must_restart') }}"
      loop_control:
        loop_var: corelog_node
        label: "{{ corelog_node.unit }}"

- name: Confirm the result
  hosts: corelog
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Wait for a healthy cluster
      ansible.builtin.import_role:
        name: corelog
        tasks_from: confirm
