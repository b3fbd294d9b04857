// Tests the script of lego's job in real shells, with a stand-in for lego, and the reading of its log.

import { execFileSync, spawnSync } from 'node:child_process';
import { generateKeyPairSync } from 'node:crypto';
import { chmodSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { LEGO_FAILED, legoInput, legoJob } from '../../../../src/features/http/manager/lego-job.ts';
import { legoError } from '../../../../src/features/http/manager/lego-problems.ts';
import { siteRequest } from '../../../../src/io/pki/site-request.ts';

/** Gives the command a container's /run/secrets and /dev/shm, in a private mount namespace. */
const MOUNTS = `mount -t tmpfs test /run && mount -t tmpfs test /dev/shm && mkdir /run/secrets &&
  cat >/run/secrets/lego && exec "$@"`;
const LEGO_4 = '[ "$1" != --help ] || exec echo " --csr value"';
const VARIABLES = {
  COMMANDS: '$(echo run) `echo run` $HOME \'"; exit',
  ESCAPES: 'a\\nb \\c %s \\0101 \\',
  LINES: ' first line\nsecond line',
  PATTERN: 'a/b.*[c]^$&+==',
};
const skip = process.geteuid?.() !== 0 && 'needs root';

function runJob(t: Test, shell: string, lego: string) {
  const folder = t.testdir({ lego: `#!/bin/sh\n${lego}\n` });
  chmodSync(join(folder, 'lego'), 0o755);
  const path = execFileSync('which', [shell], { encoding: 'utf8' }).trim();
  for (const name of shell === 'busybox' ? ['sh', 'sed'] : ['sh'])
    symlinkSync(path, join(folder, name));
  const session = { directory: 'https://ca.test:8443/dir', roots: 'roots', key: 'key', url: 'url' };
  const variables = new Map(Object.entries(VARIABLES));
  const order = { host: '*.shop.test', session, request: 'request', variables };
  const secret = {
    id: 'id',
    createdAtMs: 0,
    updatedAtMs: 0,
    spec: { Name: 'job', Labels: {}, Data: '' },
  };
  const { TaskTemplate } = legoJob({ TaskTemplate: { ContainerSpec: {} } }, order, secret);
  const { Command = [], Args = [] } = TaskTemplate.ContainerSpec;
  return spawnSync('unshare', ['--mount', '/bin/sh', '-c', MOUNTS, 'sh', ...Command, ...Args], {
    input: legoInput(order),
    env: { PATH: `${folder}:/usr/bin:/bin` },
    encoding: 'utf8',
    timeout: 30_000,
  });
}

for (const shell of ['dash', 'bash', 'busybox']) {
  test(`${shell} passes values unchanged, and keeps them out of the log`, { skip }, async (t) => {
    const print = `printf '%s\\n' ${Object.keys(VARIABLES)
      .map((name) => `"$${name}"`)
      .join(' ')}`;
    const { status, stdout, stderr } = runJob(
      t,
      shell,
      `${LEGO_4}; mkdir certificates; ${print} | tee certificates/_.shop.test.crt
       echo 'https://dns.test/?token=${encodeURIComponent(VARIABLES.PATTERN)}'
       cat accounts/ca.test_8443/weft/keys/weft.key "$LEGO_CA_CERTIFICATES"`,
    );
    t.same([status, stdout], [0, `${Object.values(VARIABLES).join('\n')}\n`]);
    const masked = '<COMMANDS>\n<ESCAPES>\n<LINES>\n<LINES>\n<PATTERN>';
    t.equal(stderr, `${masked}\nhttps://dns.test/?token=<PATTERN>\nkey\nroots\n`);
  });
}

test('the job refuses lego 5', { skip }, async (t) => {
  t.match(runJob(t, 'dash', 'echo "COMMANDS: run"'), { status: 1, stderr: /is not lego 4\n$/ });
});

test('the job ends a lego that sleeps through a rate limit', { skip }, async (t) => {
  const warning =
    '[WARN] retry: acme: error: 429 :: urn:ietf:params:acme:error:rateLimited :: wait';
  const { status, stderr } = runJob(t, 'busybox', `${LEGO_4}; echo '${warning}'; exec sleep 60`);
  t.equal(status, LEGO_FAILED);
  t.has(legoError(stderr, 0).problem, { type: 'rateLimited', outcome: 'transient' });
});

test("lego's last message becomes a problem", async (t) => {
  const urn = 'urn:ietf:params:acme:error';
  const problemOf = (message: string) => {
    const overcome = `nonce error retry: acme: error: 400 :: POST :: https://ca :: ${urn}:badNonce :: x`;
    const log = `2027/01/08 07:00:00 [INFO] ${overcome}\n2027/01/08 07:00:01 ${message}\n`;
    return legoError(log, Date.UTC(2027, 0, 8, 7)).problem;
  };
  const failed = 'Could not obtain certificates:\n\t';
  const ofName = `${failed}error: one or more domains had a problem:\n[*.shop.test]`;
  const post = 'POST :: https://ca.test/order';
  t.same(problemOf(`${ofName} rfc2136: \x1bserver replied: NOTAUTH`), {
    type: 'dnsProvider',
    detail: '[*.shop.test] rfc2136: server replied: NOTAUTH',
    outcome: 'refused',
  });
  for (const prefix of ['', 'invalid authorization: ']) {
    t.same(problemOf(`${ofName} ${prefix}acme: error: 403 :: ${urn}:unauthorized :: No TXT`), {
      type: 'unauthorized',
      detail: 'No TXT',
      outcome: 'invalid',
    });
  }
  for (const refusal of [
    `acme: error: 400 :: ${post}`,
    'Post "https://ca.test/order": POST https://ca.test/order giving up after 1 attempt(s): acme: error: 400',
  ]) {
    t.has(problemOf(`${failed}${refusal} :: ${urn}:rejectedIdentifier :: No`), {
      type: 'rejectedIdentifier',
      outcome: 'refused',
    });
  }
  const limit = `${urn}:rateLimited :: too many, retry after 2027-01-08 09:00:00 UTC: see`;
  t.has(problemOf(`${failed}acme: error: 429 :: ${post} :: ${limit}`), {
    type: 'rateLimited',
    outcome: 'transient',
    retryAfterMs: 7_200_000,
  });
});

test('OpenSSL accepts the request, also for a name that no common name can hold', async (t) => {
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  const key = privateKey.export({ type: 'pkcs8', format: 'pem' }).toString();
  const read = (host: string) => {
    const options = { input: siteRequest(key, host), encoding: 'utf8', stdio: 'pipe' } as const;
    return execFileSync('openssl', ['req', '-verify', '-noout', '-text'], options);
  };
  t.match(read('*.shop.test'), /CN ?= ?\*\.shop\.test\n.*DNS:\*\.shop\.test\n/s);
  const long = `${'a'.repeat(60)}.`.repeat(4).concat('test');
  t.match(read(long), new RegExp(`Subject: *\n.*DNS:${long}\n`, 's'));
});
