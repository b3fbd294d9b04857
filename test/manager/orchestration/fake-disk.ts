import {
  type ImageVolume,
  type VolumeUse,
  volumeFault,
} from '../../../src/protocol/messages/volume-reports.ts';
import type { NodeDescription, TaskAssignment } from '../../../src/protocol/session-protocol.ts';
import type { FakeAgent } from '../../support/manager/manager-agent.ts';

/** Volumes of a simulated host, which its agent checks and reports. */
export class FakeDisk {
  /** Times of creation by the volumes' names. */
  readonly volumes: Map<string, number> = new Map();
  readonly images: ImageVolume[] = [];
  /** Name of the volume for each mount of each task that has started. */
  readonly starts: string[] = [];
  readonly #names = new Map<string, string>();
  readonly #uses = new Map<string, VolumeUse>();

  /** Makes `agent` use this disk, and send the volumes with each report. */
  async attach(agent: FakeAgent, description: NodeDescription): Promise<void> {
    agent.behaviour = (task) => {
      const timestampMs = agent.lab.time.epochMs();
      if (this.#start(task, timestampMs)) return ['starting', 'running'];
      const state = 'rejected';
      agent.states.set(task.id, state);
      void agent.report([
        { taskId: task.id, state, message: state, timestampMs, isNodeFault: true },
      ]);
      return [];
    };
    agent.reportsAlways = () => {
      const named = Array.from(this.#names, ([id, name]) => {
        const createdAtMs = this.volumes.get(name);
        return { id, name, ...(createdAtMs !== undefined && { createdAtMs }) };
      });
      const uses = [...this.#uses.values()];
      return { description, volumes: { named, uses, images: this.images } };
    };
    await agent.report([]);
  }

  #start(
    { id: taskId, binding, container, hasUsedVolumes }: TaskAssignment,
    nowMs: number,
  ): boolean {
    const { boundAtMs = 0, volumes = [] } = binding ?? {};
    const mounts = volumes.map((volume) => {
      const name = container?.mounts?.find(({ Target }) => Target === volume.target)?.Source ?? '';
      this.#names.set(volume.id, name);
      return { ...volume, name, fault: volumeFault(volume.createdAtMs, this.volumes.get(name)) };
    });
    if (hasUsedVolumes || mounts.some(({ fault }) => fault)) return false;
    for (const { id, name, claim } of mounts) {
      const createdAtMs = this.volumes.get(name) ?? nowMs;
      this.volumes.set(name, createdAtMs);
      this.starts.push(name);
      if (claim === undefined) continue;
      const use = { id, ...claim, taskId, boundAtMs, createdAtMs };
      this.#uses.set(`${id} ${claim.service} ${claim.slot}`, use);
    }
    return true;
  }
}
