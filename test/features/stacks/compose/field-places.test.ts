import { test } from 'tap';
import type { PlannedKind } from '../../../../src/features/stacks/compose/field-places.ts';
import { formatPath } from '../../../../src/features/stacks/compose/tree.ts';
import { planOf } from './files.ts';

const STACK = `services:
  web:
    image: a
    environment:
      Z: 1
      A: 2
    labels:
      com.example.team: x
    privileged: true
    mem_limit: 1g
    ports:
      - 443:443
      - 80:80
    volumes:
      - /a:/a
    tmpfs:
      - /run:size=1m
    cap_add: [sys_time, chown]
    secrets:
      - z
      - source: a
        uid: "5"
    networks:
      z:
      a: {aliases: [one, two]}
    deploy:
      placement:
        preferences:
          - spread: node.labels.a
      update_config:
        max_failure_ratio: 0.5
networks:
  z:
    name: front
    driver_opts:
      weft.host-reach: "true"
    ipam:
      config:
        - subnet: 10.1.0.0/24
          ip_range: 10.1.0.0/25
  a:
secrets:
  z: {environment: S}
  a:
    environment: S
`;

test("a manager's field leads to the line of the Compose value that sets the field", async (t) => {
  const plan = await planOf(STACK, { environment: { S: 'x' } });
  const where = (kind: PlannedKind, name: string, field: string | undefined) => {
    const { place, path } = plan.locate(kind, name, field);
    return `${place.line} ${formatPath(path.slice(2))}`.trim();
  };
  const container = 'TaskTemplate.ContainerSpec';
  for (const [field, expected] of [
    [`${container}.Image`, '3 image'],
    [`${container}.Env`, '4 environment'],
    [`${container}.Env[0]`, '6 environment.A'],
    [`${container}.Labels["com.example.team"]`, '8 labels.com.example.team'],
    [`${container}.Labels.weft.privileged`, '9 privileged'],
    ['TaskTemplate.Resources.Limits.MemoryBytes', '10 mem_limit'],
    ['EndpointSpec.Ports', '11 ports'],
    ['EndpointSpec.Ports[0].PublishedPort', '13 ports[1]'],
    [`${container}.Mounts[0].Target`, '15 volumes[0].target'],
    [`${container}.Mounts[1]`, '17 tmpfs[0]'],
    [`${container}.CapabilityAdd[0]`, '18 cap_add[1]'],
    [`${container}.Secrets[0].File.UID`, '21 secrets[1]'],
    ['TaskTemplate.Networks[1].Aliases[1]', '25 networks.a.aliases[1]'],
    [
      'TaskTemplate.Placement.Preferences[0].Spread.SpreadDescriptor',
      '29 deploy.placement.preferences[0].spread',
    ],
    ['UpdateConfig.MaxFailureRatio', '31 deploy.update_config.max_failure_ratio'],
    [`${container}.Hostname`, '2'],
    ['Unknown', '2'],
  ] as const) {
    t.equal(where('service', 'st_web', field), expected, field);
  }
  t.equal(where('network', 'front', 'Options.weft.host-reach'), '36 driver_opts.weft.host-reach');
  t.equal(where('network', 'front', 'IPAM.Config[0].IPRange'), '40 ipam.config[0].ip_range');
  t.equal(where('network', 'st_a', 'Name'), '41');
  t.equal(where('secret', 'st_a', 'Data'), '45 environment');
});
