# docs/deploy.md explains each variable. `corelog_package` and `corelog_drives` have no default.
corelog_address: "{{ ansible_host | default(inventory_hostname) }}"
corelog_listen: 0.0.0.0
corelog_settings: {}
corelog_cores: ""
corelog_tune: true
corelog_tune_skip: []
corelog_accept_pause: false
corelog_downgrade: false
corelog_replaced: ""
corelog_wait_seconds: 600
