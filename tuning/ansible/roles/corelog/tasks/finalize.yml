- name: Find a node of this server
  ansible.builtin.import_tasks: survey.yml

- name: Finalize through that node
  environment:
    CORELOG_SECURITY__DIR: "{{ corelog_server.nodes[0].security_dir }}"
    CORELOG_BOOTSTRAP: "{{ corelog_server.nodes[0].kafka }}"
  block:
    - name: Read the feature levels
      ansible.builtin.command:
        argv: ["{{ corelog_server.program }}", cluster, upgrade, --format, json]
      register: corelog_levels
      changed_when: false

    # The cluster refuses this while a node is down, or runs the earlier version.
    - name: Finalize the highest feature level
      ansible.builtin.command:
        argv: ["{{ corelog_server.program }}", cluster, upgrade, finalize]
      changed_when: true
      when: (corelog_levels.stdout | from_json).level != (corelog_levels.stdout | from_json).next
      register: corelog_finalized

    - name: Show the result
      ansible.builtin.debug:
        msg: "{{ corelog_finalized.stdout | default('The highest feature level is finalized already.') }}"
