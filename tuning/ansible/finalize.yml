# Finalizes an upgrade. There is no way back: see docs/upgrade.md.
- name: Finalize the upgrade
  hosts: corelog[0]
  become: true
  gather_facts: false
  tasks:
    - name: Raise the feature level
      ansible.builtin.import_role:
        name: corelog
        tasks_from: finalize
