- name: Check the command line and the variables
  ansible.builtin.assert:
    that: item.holds
    fail_msg: "{{ item.otherwise }}"
    quiet: true
  loop:
    # A run that sees only new servers would form a second cluster.
    - holds: "{{ ansible_play_hosts | sort == groups.corelog | sort }}"
      otherwise: The run needs all servers of the group corelog. Leave out --limit.
    - holds: "{{ not ansible_check_mode }}"
      otherwise: The role doesn't support --check.
    - holds: "{{ corelog_package | default('') is search('[.](deb|rpm|tar[.]gz)$') }}"
      otherwise: Set corelog_package to a .deb, an .rpm or a .tar.gz.
    - holds: "{{ corelog_drives | default(none) | type_debug == 'list' }}"
      otherwise: Set corelog_drives to a list of mount points.
  loop_control:
    label: "{{ item.holds }}"

- name: Read the nodes' state
  ansible.builtin.import_tasks: survey.yml

- name: Check the drives
  ansible.builtin.assert:
    that: not corelog_server.refusals
    fail_msg: "{{ corelog_server.refusals | join('. ') }}"
    quiet: true

- name: Check that all directories belong to one cluster
  vars:
    corelog_clusters: "{{ groups.corelog | map('extract', hostvars, ['corelog_server', 'clusters']) }}"
  ansible.builtin.assert:
    that: corelog_clusters | flatten | unique | length <= 1
    fail_msg: >-
      A directory belongs to another cluster. The servers have these: {{ dict(groups.corelog | zip(corelog_clusters)) }}.
      See node.json in each data directory, and /etc/corelog/cluster-id. After `corelog log recover`, see docs/deploy.md.
    quiet: true

- name: Check that an existing cluster has a node with its data and its keys
  ansible.builtin.assert:
    that: corelog_members | selectattr('has_key') | length > 0
    fail_msg: >-
      This server has been in cluster {{ corelog_server.clusters | first }}, but no node has both its data and its keys.
      See docs/recover.md. To begin a new cluster, remove the earlier installation as docs/install.md describes.
    quiet: true
  when: corelog_server.clusters | length > 0

# The other nodes are asked, because a server that was installed again has no trace of its own.
- name: Check that no member starts on an empty drive without a confirmation
  vars:
    corelog_emptied: >-
      {{ corelog_server.nodes | selectattr('is_empty')
      | selectattr('name', 'in', corelog_members | map(attribute='member_names') | flatten)
      | map(attribute='drive') | reject('in', corelog_replaced.split(',')) }}
  ansible.builtin.assert:
    that: corelog_emptied | length == 0
    fail_msg: >-
      The node of {{ corelog_emptied | join(' and ') }} is a member of the cluster, but its directory is empty.
      If the data is lost, add: -e corelog_replaced={{ corelog_emptied | join(',') }}
    quiet: true
