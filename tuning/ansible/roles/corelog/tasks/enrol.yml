# Starts a node without data or keys, so that it joins. The first node of a new cluster forms it.
- name: Stop an earlier attempt of {{ corelog_node.unit }}
  ansible.builtin.systemd_service:
    name: "{{ corelog_node.unit }}"
    state: stopped
  when: corelog_node.is_running

- name: Create the directories of {{ corelog_node.unit }}
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    owner: corelog
    group: corelog
    mode: "0700"
  # The package has made the security directory of the first node.
  loop: "{{ [corelog_node.data] + ([corelog_node.security_dir | dirname, corelog_node.security_dir] if corelog_node.index else []) }}"

- name: Create the cluster's authority
  ansible.builtin.command:
    argv: ["{{ corelog_server.program }}", security, init, --dir, "{{ corelog_node.security_dir }}"]
  changed_when: true
  # Version 0.6 lacks --if-not-exists.
  when: corelog_node == corelog_sponsor and not corelog_node.has_key

- name: Issue a token for {{ corelog_node.unit }}
  ansible.builtin.command:
    argv:
      - "{{ hostvars[corelog_sponsor.host].corelog_server.program }}"
      - security
      - token
      - --dir={{ corelog_sponsor.security_dir }}
      - --uses=1
  delegate_to: "{{ corelog_sponsor.host }}"
  register: corelog_token
  changed_when: true
  no_log: true
  when: corelog_node != corelog_sponsor and not corelog_node.has_key

# Only this start gets `join`, which takes five names. So a new server changes no other server's settings.
- name: Name the members for {{ corelog_node.unit }}
  vars:
    corelog_contacts: "{{ [corelog_node, corelog_sponsor] + corelog_members }}"
  ansible.builtin.copy:
    content: |
      CORELOG_JOIN={{ (corelog_contacts | map(attribute='name') | unique)[:5] | join(',') }}
      CORELOG_SECURITY__TOKEN={{ corelog_token.stdout | default('') }}
    dest: "{{ corelog_node.join_file }}"
    mode: "0600"
  diff: false
  no_log: true

- name: Start the node
  ansible.builtin.import_tasks: start.yml
