// Compatibility with the state directories of earlier releases, which
// `test/releases/record-state.ts` recorded. Every directory must open, and the API must return the
// recorded objects.

import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import type { Store } from '../../src/core/store.ts';
import {
  CniAttachments,
  type CniAttachmentsDeps,
} from '../../src/features/cni/node/cni-attachments.ts';
import { PARTS } from '../../src/features/manager-parts.ts';
import { hostFacts } from '../../src/host/host-options.ts';
import { ClusterStore } from '../../src/host/manager/cluster-store.ts';
import { ManagerFiles } from '../../src/host/manager/manager-files.ts';
import { readBootId } from '../../src/io/disk.ts';
import { SYSTEM_CLOCK, sha256, systemSchedule } from '../../src/io/system.ts';
import { Manager } from '../../src/manager/manager.ts';
import { RecordFormats } from '../../src/manager/state/record-formats.ts';
import { NodeFiles } from '../../src/node/files/node-files.ts';
import { AddressLeases, type AddressLeasesDeps } from '../../src/node/session/address-leases.ts';
import type { Service } from '../../src/protocol/docker/docker-api.ts';
import type { Attachment } from '../../src/protocol/messages/attachment-messages.ts';
import { encryptsEveryNetwork } from '../../src/protocol/options/encryption-mode.ts';
import { TaskStore } from '../../src/runtime/task-store.ts';
import { readBackup, restoreBackup } from '../../src/store/backup.ts';
import { MemoryStore } from '../../src/store/memory.ts';
import { SealedStore } from '../../src/store/sealed.ts';
import { StateKeyFile } from '../../src/store/state-key.ts';
import { FIRST_RELEASE, RELEASES, SITE_RELEASES, unpackFixture } from '../releases/release.ts';
import { FAKE_CERTIFICATES } from '../support/manager/fake-certificates.ts';
import { timerScope } from '../support/scopes.ts';
import { seededRandom } from '../support/seed.ts';
import {
  addRestart,
  dropAddedValues,
  dropOmittedValues,
  dropUnstored,
} from './recorded-objects.ts';

const RANDOM = seededRandom();

/** Backup passphrase that `test/releases/record-state.ts` uses. */
const PASSPHRASE = 'correct horse';
const BOOT_ID = await readBootId();

type Objects = Readonly<Record<string, unknown>>;

/** Folder with one agent's state directory and API objects. */
interface Recording {
  readonly release: string;
  readonly folder: string;
}

/** Reads a JSON file without its format version. */
function readJson(path: string): Objects {
  const { version: _, ...content } = JSON.parse(readFileSync(path, 'utf8'));
  return content;
}

/** Gives a task's file this boot's ID, as in an upgrade without a reboot. Returns the task. */
function adoptTask(path: string): Objects {
  const { bootId, ...task } = readJson(path);
  if (bootId) writeFileSync(path, readFileSync(path, 'utf8').replace(String(bootId), BOOT_ID));
  return task;
}

/**
 * Compares the objects that a manager's API returns with the recorded objects.
 *
 * @param read - Parses the JSON text of the objects.
 */
async function sameObjects(
  t: Test,
  store: Store,
  { release, folder }: Recording,
  read: (text: string) => unknown = JSON.parse,
): Promise<void> {
  const recorded = read(readFileSync(join(folder, 'objects.json'), 'utf8')) as Objects;
  const { nodeId } = readJson(join(folder, 'state/node.json'));
  const deps = {
    store,
    clock: SYSTEM_CLOCK,
    random: RANDOM,
    schedule: systemSchedule,
    parts: PARTS,
    probeHost: async () => false,
    sha256,
    log: SILENT_LOG,
    certificates: FAKE_CERTIFICATES,
  };
  const manager = new Manager(deps, {
    version: '0.1.0',
    host: hostFacts({ hostname: 'host1', stateDirectory: folder }),
    nodeId: () => String(nodeId),
    leaderId: () => String(nodeId),
    isStateShared: () => false,
  });
  await manager.start();
  try {
    const objects: Record<string, unknown> = {};
    for (const path of Object.keys(recorded)) {
      objects[path] = read(await (await manager.api.request(`/${path}`)).text());
    }
    if (release === FIRST_RELEASE) {
      dropOmittedValues(recorded);
      dropAddedValues(objects);
    } else {
      dropUnstored(recorded);
      dropUnstored(objects);
      addRestart(recorded, objects, String(nodeId));
      hasFeatures(t, objects);
    }
    if (SITE_RELEASES.includes(release)) hasSite(t, objects);
    for (const [path, expected] of Object.entries(recorded)) {
      t.ok(Array.isArray(expected) ? expected.length > 0 : expected, `there are ${path}`);
      t.same(objects[path], expected, path);
    }
  } finally {
    manager.stop();
  }
}

/** Checks that the objects have the features of `test/releases/release-features.ts`. */
function hasFeatures(t: Test, objects: Objects): void {
  const services = objects.services as readonly Service[];
  const guarded = services.find(({ Spec }) => Spec.Name === 'guarded');
  const Labels = { 'weft.allow-from': 'friend:80/tcp', 'weft.deny-from': 'any:udp' };
  t.match(guarded?.Spec, { Labels }, 'rules');
  t.match(JSON.stringify(guarded?.Spec), '192.0.2.0/24', 'a restricted port');
  t.match(guarded?.UpdateStatus, { State: 'paused', Canary: Object }, 'a running canary');
  t.match(objects['weft/addresses'], { length: 2 }, 'floating addresses');
}

/** Checks that the objects have the site of `test/releases/release-site.ts`. */
function hasSite(t: Test, objects: Objects): void {
  const Routes = ['acme', 'secret'].map((Source) => ({
    Certificate: { Source, ExpiresAt: String },
  }));
  t.match(objects['weft/http'], { Enabled: true, Routes }, 'routes with certificates');
  t.match(objects['weft/volumes'], [{ Name: 'pages', Binding: 'wait' }], 'a bound volume');
}

/** Compares the CNI attachments in a run directory with the recorded list, and with the leases. */
async function sameAttachments(t: Test, folder: string): Promise<void> {
  const recorded: Attachment[] = JSON.parse(readFileSync(`${folder}/attachments.json`, 'utf8'));
  t.equal(recorded.length, 2, 'there are attachments');
  // Reading the files needs no other dependency.
  const attachments = new CniAttachments(
    { scope: timerScope() } as CniAttachmentsDeps,
    `${folder}/run`,
  );
  const file = `${folder}/state/address-leases.json`;
  const leases = new AddressLeases({ file } as AddressLeasesDeps);
  await Promise.all([attachments.loadSaved(), leases.loadSaved()]);
  t.same(JSON.parse(JSON.stringify(attachments.list())), recorded);
  const { networks } =
    (await new NodeFiles(`${folder}/state`, SILENT_LOG).assignments.read()) ?? {};
  for (const { network, addresses, name } of recorded) {
    const networkId = networks?.find((one) => one.name === network)?.id ?? '';
    const [address = ''] = addresses[0]?.address.split('/') ?? [];
    t.ok(leases.find(networkId, address), `${name} keeps the lease of ${address}`);
  }
}

/** Opens the cluster store in the same way as a starting manager. */
async function openState(t: Test, folder: string, unlockKey?: string): Promise<Store> {
  const stateDirectory = join(folder, 'state');
  const files = new ManagerFiles(stateDirectory);
  const { nodeId } = readJson(join(stateDirectory, 'node.json'));
  const unused = () => {
    throw new Error('A single manager must not contact other managers');
  };
  const runDirectory = mkdtempSync(join(tmpdir(), 'weft-')); // Socket paths must be short.
  const options = {
    runDirectory,
    log: SILENT_LOG,
    trust: unused,
    onLost: unused,
    invitation: unused,
    assignedManagers: unused,
    etcdVersionsOf: unused,
    addressOf: () => undefined,
    roundTripOf: () => 0,
  };
  const clusterStore = new ClusterStore(files, options, String(nodeId));
  if (unlockKey !== undefined) {
    t.same(await files.stateKey.read(), { kind: 'locked' });
    await clusterStore.unlock(unlockKey);
  }
  const state = await clusterStore.open();
  t.teardown(async () => {
    await state.close();
    await clusterStore.erase();
    rmSync(runDirectory, { recursive: true });
  });
  return state.store;
}

for (const release of RELEASES) {
  test(`the current version opens the state directories written by ${release} with all their objects`, (t) =>
    openAll(t, release));
}

async function openAll(t: Test, release: string): Promise<void> {
  const folder = t.testdir();
  unpackFixture(`states/${release}`, folder);
  const recording = (name: string): Recording => ({ release, folder: join(folder, name) });

  t.test(
    "the current version opens a manager's state directory from an earlier release",
    async (t) => {
      await sameObjects(t, await openState(t, join(folder, 'manager')), recording('manager'));
    },
  );

  t.test(
    "the current version opens a locked manager's state directory from an earlier release",
    async (t) => {
      const unlockKey = readFileSync(join(folder, 'unlock-key'), 'utf8');
      const locked = join(folder, 'locked');
      await sameObjects(t, await openState(t, locked, unlockKey), recording('locked'));
    },
  );

  t.test(
    "the current version opens an earlier release's state directory of a manager with managed etcd",
    async (t) => {
      await sameObjects(t, await openState(t, join(folder, 'etcd')), recording('etcd'));
    },
  );

  t.test(
    'the current version restores a passphrase-protected backup from an earlier release',
    async (t) => {
      const backup = await readBackup(join(folder, 'passphrase.backup'), PASSPHRASE);
      const store = new MemoryStore();
      const stateKeyFile = new StateKeyFile(join(t.testdir(), 'state.key'));
      await restoreBackup(backup, { store, stateKeyFile });
      // Object versions are store revisions, which differ after a restore.
      const read = (text: string) =>
        JSON.parse(text, (key, value) => (key === 'Version' ? undefined : value));
      const sealed = new SealedStore(store, backup.stateKey, new RecordFormats());
      await sameObjects(t, sealed, recording('manager'), read);
    },
  );

  t.test("the current version reads a node's state files from an earlier release", async (t) => {
    for (const name of ['manager', 'worker', 'locked', 'etcd']) {
      const directory = join(folder, name, 'state');
      const files = new NodeFiles(directory, SILENT_LOG);
      const known = await files.loadSaved();
      t.same(known?.identity, readJson(join(directory, 'node.json')), `${name}: identity`);
      t.same(known?.tls, readJson(join(directory, 'certificate.json')), 'certificate');
      t.same(await files.gossipKeys.read(), readJson(join(directory, 'gossip-keys.json')));
      t.same(await files.assignments.read(), readJson(join(directory, 'assignments.json')));
      const key = readFileSync(join(directory, 'encryption.key'), 'utf8');
      t.equal(`${Buffer.from(await files.encryptionKey.load()).toString('base64')}\n`, key);
      const tasks = readdirSync(join(directory, 'assigned-tasks')).sort();
      t.ok(tasks.length > 0, 'it has tasks');
      const saved = tasks.map((file) => adoptTask(join(directory, 'assigned-tasks', file)));
      t.same(
        await new TaskStore({ log: SILENT_LOG }, join(directory, 'assigned-tasks')).list(),
        saved,
      );
    }
  });

  if (SITE_RELEASES.includes(release)) {
    t.test('a worker of an earlier release still encrypts all networks', async (t) => {
      const files = new NodeFiles(join(folder, 'worker/state'), SILENT_LOG);
      const assignments = await files.assignments.read();
      t.ok(assignments && encryptsEveryNetwork(assignments));
    });
  }

  if (release === FIRST_RELEASE) return;
  t.test('the current version reads the CNI attachments of an earlier release', async (t) => {
    for (const name of ['worker', 'etcd']) await sameAttachments(t, join(folder, name));
  });
}
