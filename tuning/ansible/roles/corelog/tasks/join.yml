# Lets the nodes without data or keys join, on all servers at once.
- name: Join with tokens that no file keeps
  block:
    - name: Start the node that forms a new cluster
      ansible.builtin.include_tasks: enrol.yml
      loop: "{{ corelog_joining | select('eq', corelog_sponsor) }}"
      loop_control: &each_node
        loop_var: corelog_node
        label: "{{ corelog_node.unit }}"

    - name: Wait for that node
      ansible.builtin.include_tasks: await.yml
      loop: "{{ corelog_joining | select('eq', corelog_sponsor) }}"
      loop_control: *each_node

    # All before any is awaited, because the replacement of a node waits for all other members.
    - name: Start the other empty nodes
      ansible.builtin.include_tasks: enrol.yml
      loop: "{{ corelog_joining | reject('eq', corelog_sponsor) }}"
      loop_control: *each_node

    - name: Wait for these nodes
      ansible.builtin.include_tasks: await.yml
      loop: "{{ corelog_joining | reject('eq', corelog_sponsor) }}"
      loop_control: *each_node
  always:
    # Also those that an interrupted run has left, because such a file lets a node start on an empty drive.
    - name: Remove the tokens
      ansible.builtin.file:
        path: "{{ corelog_node.join_file }}"
        state: absent
      loop: "{{ corelog_server.nodes }}"
      loop_control: *each_node
