# The nodes of all servers, as files/survey.py describes them.
corelog_nodes: "{{ groups.corelog | map('extract', hostvars, ['corelog_server', 'nodes']) | flatten }}"
corelog_members: "{{ corelog_nodes | selectattr('cluster') }}"
# The node that issues join tokens. In a new cluster it is the first one, which forms the cluster alone.
corelog_sponsor: "{{ (corelog_members | selectattr('has_key') + corelog_nodes) | first }}"
corelog_bootstrap: "{{ corelog_nodes | map(attribute='kafka') | join(',') }}"

# The pause between two questions to the cluster.
corelog_poll_seconds: 2
corelog_poll_count: "{{ corelog_wait_seconds | int // corelog_poll_seconds }}"

# The settings that the inventory gives to `corelog_node`. They may hold secrets.
corelog_node_settings: "{{ corelog_settings | combine(corelog_drives[corelog_node.index].settings | default({})) }}"
corelog_reserved_settings: [cores, data, join, peers.advertise, peers.listen, security.dir]
