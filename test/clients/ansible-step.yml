# Runs one step of ansible-steps.yml and appends its outcome to `outcomes`.
- action: "community.docker.{{ 'docker_swarm_service' if item[1] == 'web' else item[1] }}"
  args: "{{ web | combine(item[2]) if item[1] == 'web' else item[2] }}"
  register: run
  ignore_errors: true
- ansible.builtin.set_fact:
    outcomes: "{{ outcomes | default([]) + [item[0] + ': ' + outcome] }}"
  vars:
    outcome: "{{ 'failed: ' + run.msg if run.failed else 'changed' if run.changed else 'ok' }}"
