import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { parseIp } from '../../../src/core/net/ip.ts';
import { Scope } from '../../../src/core/scope.ts';
import type { DataPlaneCommand } from '../../../src/dataplane/commands.ts';
import { NODE_NOISE_CRYPTO as crypto } from '../../../src/dataplane/secure/noise-crypto.ts';
import { SitePaths } from '../../../src/node/underlay/site-paths.ts';
import type { EncryptionMode } from '../../../src/protocol/options/encryption-mode.ts';
import { seededRandom } from '../../support/seed.ts';

const random = seededRandom();

function peerAt(nodeId: string, vtep: string, local = vtep) {
  const { publicKey } = crypto.generateKeyPair();
  return { nodeId, publicKey, vtep: parseIp(vtep), localAddress: parseIp(local), port: 4789 };
}

/** Returns a node whose peers never answer. `saved` is the text of the previous agent's file. */
async function start(t: Test, own: ReturnType<typeof peerAt>, saved = '') {
  const timers = new Set<{ atMs: number; task: () => void }>();
  let nowMs = 0;
  const scope = new Scope({
    clock: { nowMs: () => nowMs, epochMs: () => nowMs },
    log: SILENT_LOG,
    schedule: (atMs, task) => {
      const timer = { atMs, task };
      timers.add(timer);
      return () => timers.delete(timer);
    },
  });
  const commands: DataPlaneCommand[] = [];
  const folder = mkdtempSync(join(tmpdir(), 'weft-paths-'));
  const file = join(folder, 'direct-paths.json');
  writeFileSync(file, saved);
  const identity = { crypto, staticKeys: crypto.generateKeyPair(), prologue: new Uint8Array() };
  const apply = (more: readonly DataPlaneCommand[]) => void commands.push(...more);
  const site = new SitePaths({ scope, random, identity, apply }, { own, file });
  t.teardown(async () => {
    await site.removeFile(); // This waits for a write in the background.
    rmSync(folder, { recursive: true });
  });
  await site.loadSaved();
  const advance = (ms: number) => {
    nowMs += ms;
    for (const timer of [...timers]) if (timer.atMs <= nowMs && timers.delete(timer)) timer.task();
  };
  return { site, commands, advance };
}

test('after a change, a node sends by the stricter mode and accepts by the laxer', async (t) => {
  const { site, commands, advance } = await start(t, peerAt('own', '10.1.0.1'));
  const after = (mode: EncryptionMode, ms: number) => {
    site.define([], mode);
    advance(ms);
    const last = commands.findLast((command) => command.kind === 'setEncryption');
    return `${last?.send} ${last?.accept}`;
  };
  t.equal(after('all', 0), 'all all', 'a start has no overlap');
  t.equal(after('per-network', 4_000), 'all per-network');
  t.equal(after('between-sites', 4_000), 'all per-network');
  t.equal(after('between-sites', 1_000), 'between-sites between-sites');
  t.equal(after('all', 0), 'all between-sites');
  t.equal(after('all', 5_000), 'all all');
});

test('every path counts as encrypted until the mode is known', async (t) => {
  const { site } = await start(t, peerAt('own', '10.1.0.1'));
  const peer = peerAt('peer', '10.1.0.2');
  t.same(site.routeTo(peer.vtep), { isEncrypted: true });
  site.define([peer], 'per-network');
  t.same(site.routeTo(peer.vtep), {});
});

test('private peers without NAT are one site, but between-sites wants a proof', async (t) => {
  const { site, commands, advance } = await start(t, peerAt('own', '10.1.0.1'));
  const peers = [peerAt('private', '10.2.0.1'), peerAt('public', '203.0.113.1')];
  site.define(peers, 'per-network');
  advance(60_000);
  t.same([site.sameSite, site.routeTo(peers[0]!.vtep)], [new Set(['private']), {}]);
  t.notOk(commands.some(({ kind }) => kind === 'sendDatagram'));
  site.define(peers, 'between-sites');
  advance(0);
  t.same([site.sameSite, site.routeTo(peers[0]!.vtep)], [new Set(), { isEncrypted: true }]);
  t.match(commands.at(-1), { kind: 'sendDatagram', to: peers[0]!.vtep });
});

test('a node behind NAT is unheard after 30 s without a probe of a living distant peer', async (t) => {
  const saved = JSON.stringify({ from: '10.1.0.1', to: { near: '10.1.0.2' } });
  const { site, advance } = await start(t, peerAt('own', '203.0.113.1', '10.1.0.1'), saved);
  const peers = [peerAt('near', '203.0.113.2', '10.1.0.2'), peerAt('old', '203.0.113.3')];
  site.define([...peers, peerAt('far', '203.0.113.4', '10.1.0.1')], 'per-network');
  advance(29_000);
  t.notOk(site.isUnheard(() => true));
  advance(1_000);
  t.ok(site.isUnheard(() => true));
  t.notOk(site.isUnheard((nodeId) => nodeId !== 'far'));
  advance(29_000);
  t.notOk(
    site.isUnheard(() => true),
    'a peer that returns has time for its next probe',
  );
  advance(1_000);
  t.ok(site.isUnheard(() => true));
});

test('a node without NAT is unheard only by the silence of peers behind NAT', async (t) => {
  const { site, advance } = await start(t, peerAt('own', '10.1.0.1'));
  site.define([peerAt('plain', '10.1.0.2'), peerAt('far', '203.0.113.4', '10.2.0.1')], 'all');
  advance(30_000);
  t.ok(site.isUnheard(() => true));
  t.notOk(site.isUnheard((nodeId) => nodeId === 'plain'));
});

for (const [from, expected] of [
  ['10.1.0.1', '10.1.0.2'],
  ['10.1.0.9', '203.0.113.2'],
  ['damaged', '203.0.113.2'],
]) {
  test(`after paths saved at ${from}, a peer is reached at ${expected}`, async (t) => {
    const saved = JSON.stringify({ from, to: { near: '10.1.0.2' } });
    const { site } = await start(t, peerAt('own', '203.0.113.1', '10.1.0.1'), saved);
    site.define([peerAt('near', '203.0.113.2', '10.1.0.2')], 'all');
    t.equal(site.reach('203.0.113.2'), expected);
    t.equal(site.advertisedOf(expected!), '203.0.113.2');
    t.equal(site.reach('203.0.113.1'), '10.1.0.1', 'the node reaches itself without the router');
    await site.removeFile();
  });
}
