# Runs one step of ansible-steps.yml and appends its outcome to `outcomes`.

# The end of an update changes the service's version. Ansible then repeats its request, but fails
# if a network is a dictionary, because the first attempt has consumed that.
- community.docker.docker_swarm_service_info: {name: web}
  when: item[2].networks | default([]) | select('mapping') | length > 0
  register: before
  until: before.service.UpdateStatus.State | default('') == 'completed'
  retries: 120
  delay: 1
- action: "community.docker.{{ 'docker_swarm_service' if item[1] == 'web' else item[1] }}"
  args: "{{ web | combine(item[2]) if item[1] == 'web' else item[2] }}"
  register: run
  ignore_errors: true
- ansible.builtin.set_fact:
    outcomes: "{{ outcomes | default([]) + [item[0] + ': ' + outcome] }}"
  vars:
    outcome: "{{ 'failed: ' + run.msg if run.failed else 'changed' if run.changed else 'ok' }}"
