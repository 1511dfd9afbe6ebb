# The nodes of all servers, as files/survey.py describes them.
corelog_nodes: "{{ groups.corelog | map('extract', hostvars, ['corelog_server', 'nodes']) | flatten }}"
corelog_members: "{{ corelog_nodes | selectattr('cluster') }}"
# The node that issues join tokens. In a new cluster it is the first one, which forms the cluster alone.
corelog_sponsor: "{{ (corelog_members | selectattr('has_key') + corelog_nodes) | first }}"
corelog_joining: "{{ corelog_server.nodes | selectattr('must_join') }}"
corelog_bootstrap: "{{ corelog_nodes | map(attribute='kafka') | join(',') }}"

# The pause between two questions to the cluster.
corelog_poll_seconds: 2
corelog_poll_count: "{{ corelog_wait_seconds | int // corelog_poll_seconds }}"

# The settings that the inventory gives to `corelog_node`. They may hold secrets.
corelog_node_settings: "{{ corelog_settings | combine(corelog_drives[corelog_node.index].settings | default({})) }}"
corelog_reserved_settings: [cores, data, join, peers.advertise, peers.listen, security.dir]
corelog_node_http: "{{ corelog_node_settings['http.listen'] | default(corelog_node.http_listen) }}"

# For tasks/restart.yml. Exit code 3 means that no node answers. Then only a restart can repair a node that isn't ready.
corelog_may_stop: "{{ corelog_verdict.rc == 0 or (corelog_verdict.rc == 3 and corelog_serving.rc | default(0) != 0) }}"
