import { type Test, test } from 'tap';
import { readApiDocument } from '../../../src/io/api-document.ts';
import type { TaskAssignment } from '../../../src/protocol/session-protocol.ts';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { ManagerLab } from '../../support/manager/manager-lab.ts';

/** Spec fields that reach the node as `files`, for containers and processes alike. */
const FILES = ['Secrets', 'Configs'];

/** Creates a service on a node with a Docker Engine, and returns the task assigned to the node. */
async function taskOf(t: Test, TaskTemplate: object, rest: object = {}): Promise<TaskAssignment> {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  const description = {
    hostname: 'alpha',
    platform: { architecture: 'x86_64', os: 'linux' },
    resources: { nanoCpus: 2e9, memoryBytes: 2 ** 32 },
    agentVersion: '0.1.0',
    runtimes: ['process', 'docker'],
  };
  const agent = await FakeAgent.join(lab, 'alpha', 'worker', { description });
  const answer = await lab.post('/services/create', { Name: 'web', TaskTemplate, ...rest });
  if (answer.status !== 201) throw new Error(answer.body.message);
  t.same(answer.body.Warnings, []);
  await lab.time.advance(1_000);
  const [task] = agent.running;
  if (task === undefined) throw new Error('The node got no task');
  return task;
}

test("the container spec sent to a node omits unset fields, so that the image's defaults apply", async (t) => {
  const task = await taskOf(t, { ContainerSpec: { Image: 'nginx' } });
  t.match(task, { runtime: 'docker', argv: [], env: [] });
  t.same(task.container, { image: 'nginx', labels: {} });
  t.notOk('healthCheck' in task);
});

test('every field of a container spec reaches the node', async (t) => {
  const ContainerSpec = {
    Image: `registry.example/web:1@sha256:${'a'.repeat(64)}`,
    Labels: { team: 'a' },
    Command: ['/bin/server'],
    Args: ['--verbose'],
    Hostname: '{{.Node.Hostname}}-{{.Task.Slot}}',
    Env: ['SLOT={{.Task.Slot}}', 'NAME'],
    Dir: '/srv',
    User: 'www',
    Groups: ['adm'],
    Privileges: { NoNewPrivileges: true, Seccomp: { Mode: 'unconfined' } },
    TTY: true,
    OpenStdin: true,
    ReadOnly: true,
    Mounts: [
      { Type: 'bind', Source: '/srv/{{.Service.Name}}', Target: '/srv/{{.Task.Slot}}' },
      {
        Type: 'volume',
        Source: 'data-{{.Task.Slot}}',
        Target: '/data',
        VolumeOptions: {
          NoCopy: true,
          Labels: { node: '{{.Node.Hostname}}' },
          DriverConfig: { Name: 'nfs', Options: { device: ':/{{.Service.Name}}' } },
        },
      },
      { Type: 'tmpfs', Target: '/tmp', TmpfsOptions: { SizeBytes: 65_536 } },
    ],
    StopSignal: 'SIGQUIT',
    StopGracePeriod: 3e9,
    Healthcheck: { Test: ['CMD-SHELL', 'true'], Interval: 2e9, Retries: 4 },
    Hosts: ['192.0.2.1 origin'],
    DNSConfig: { Nameservers: ['192.0.2.53'], Search: ['example'], Options: ['ndots:2'] },
    OomScoreAdj: 100,
    Isolation: 'default',
    Init: false,
    Sysctls: { 'net.core.somaxconn': '1024' },
    CapabilityAdd: ['CAP_NET_ADMIN'],
    CapabilityDrop: ['CAP_CHOWN'],
    Ulimits: [{ Name: 'nofile', Soft: 10, Hard: 20 }],
  };
  const document = JSON.parse(JSON.stringify(await readApiDocument()));
  const { properties } = document.components.schemas.TaskSpec.properties.ContainerSpec;
  const known = Object.keys(properties).filter((field) => !FILES.includes(field));
  t.same(Object.keys(ContainerSpec).sort(), known.sort(), 'no field of the API is left out here');
  const task = await taskOf(t, {
    ContainerSpec,
    Resources: {
      Limits: { MemoryBytes: 2 ** 26, Pids: 9 },
      Reservations: { MemoryBytes: 2 ** 25 },
      SwapBytes: 2 ** 24,
      MemorySwappiness: 10,
    },
    LogDriver: { Name: 'json-file', Options: { 'max-size': '1m' } },
  });
  t.match(task, {
    hostname: 'alpha-1',
    env: ['SLOT=1', 'NAME'],
    directory: '/srv',
    user: 'www',
    stopSignal: 'SIGQUIT',
    stopGraceMs: 3_000,
    limits: { memoryBytes: 2 ** 26, pids: 9 },
    ulimits: [{ name: 'nofile', soft: 10, hard: 20 }],
  });
  t.notOk('healthCheck' in task, 'the engine checks it, not the agent');
  t.same(task.container, {
    image: ContainerSpec.Image,
    labels: { team: 'a' },
    command: ['/bin/server'],
    args: ['--verbose'],
    stopSignal: 'SIGQUIT',
    healthCheck: ContainerSpec.Healthcheck,
    groups: ['adm'],
    tty: true,
    openStdin: true,
    readOnly: true,
    mounts: [
      { Type: 'bind', Source: '/srv/web', Target: '/srv/1' },
      {
        Type: 'volume',
        Source: 'data-1',
        Target: '/data',
        VolumeOptions: {
          NoCopy: true,
          Labels: { node: 'alpha' },
          DriverConfig: { Name: 'nfs', Options: { device: ':/web' } },
        },
      },
      { Type: 'tmpfs', Target: '/tmp', TmpfsOptions: { SizeBytes: 65_536 } },
    ],
    hosts: ['192.0.2.1 origin'],
    dns: { nameservers: ['192.0.2.53'], search: ['example'], options: ['ndots:2'] },
    init: false,
    isolation: 'default',
    oomScoreAdj: 100,
    sysctls: { 'net.core.somaxconn': '1024' },
    capabilityAdd: ['CAP_NET_ADMIN'],
    capabilityDrop: ['CAP_CHOWN'],
    privileges: { NoNewPrivileges: true, Seccomp: { Mode: 'unconfined' } },
    logDriver: { name: 'json-file', options: { 'max-size': '1m' } },
    reservedMemoryBytes: 2 ** 25,
    swapBytes: 2 ** 24,
    memorySwappiness: 10,
  });
});

test("a disabled health check reaches the node, so that it overrides the image's check", async (t) => {
  const Healthcheck = { Test: ['NONE'] };
  const task = await taskOf(t, { ContainerSpec: { Image: 'nginx', Healthcheck } });
  t.same(task.container?.healthCheck, { Test: ['NONE'] });
});
