- name: Survey the server
  ansible.builtin.script:
    cmd: survey.py {{ lookup('ansible.builtin.template', 'survey.json.j2') | trim | quote }}
    executable: python3
  register: corelog_survey
  changed_when: false

- name: Keep the survey
  ansible.builtin.set_fact:
    # Only the last line, because sudo may print warnings to the same terminal.
    corelog_server: "{{ corelog_survey.stdout_lines | last | from_json }}"
