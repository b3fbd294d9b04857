import { test } from 'tap';
import { SILENT_LOG } from '../../../../src/core/capabilities.ts';
import { type LocalAgent, localApi } from '../../../../src/host/local-api.ts';
import { ATTACH_REQUEST, ATTACHMENT_KEY } from '../../../support/samples/attachment-samples.ts';

/** Posts to an agent whose node has not started. */
async function post(path: string, body: object, isInCluster = true): Promise<Response> {
  const agent = { hasStarted: async () => true, isInCluster: () => isInCluster, running() {} };
  const headers = { 'content-type': 'application/json' };
  const api = localApi(agent as unknown as LocalAgent, SILENT_LOG);
  return await api.request(path, { method: 'POST', headers, body: JSON.stringify(body) });
}

const WEB = { protocol: 'tcp', hostPort: 80, containerPort: 80 };

test('an invalid request gets an error that names the field', async (t) => {
  for (const [fields, message] of [
    [{ ifName: 'eth0\nlink del lo' }, /Invalid ifName/],
    [{ ifName: '-batch' }, /Invalid ifName/],
    [{ containerId: '../c1' }, /Invalid containerId/],
    [{ netnsPath: 'c1' }, /Invalid netnsPath: expected an absolute path/],
    [{ network: 'a" }' }, /Invalid network/],
    [{ aliases: ['a b'] }, /Invalid aliases\[0\]/],
    [{ labels: { 'weft.service': 'web', 'weft.port': '0' } }, /Invalid labels.*weft\.port/],
    [{ addresses: ['10.0.1.5/24'] }, /Invalid addresses\[0\]: expected an IP address/],
    [{ addresses: ['10.0.1.5', '10.0.1.6'] }, /Invalid addresses: expected one address per family/],
    [{ portMappings: [{ ...WEB, protocol: 'sctp' }] }, /protocol: expected tcp or udp/],
    [{ portMappings: [WEB, { ...WEB, hostIp: '::0' }] }, /expected each port of the host once/],
  ] as const) {
    const response = await post('/weft/attachments/attach', { ...ATTACH_REQUEST, ...fields });
    t.match(
      { status: response.status, ...((await response.json()) as object) },
      { status: 400, message },
    );
  }
});

test('a node that has not started asks for a retry, even of a removal', async (t) => {
  const { status, headers } = await post('/weft/attachments/detach', ATTACHMENT_KEY);
  t.same([status, headers.get('retry-after')], [503, '1']);
});

test('a host outside a cluster refuses to attach, and has nothing to remove', async (t) => {
  const { status, headers } = await post('/weft/attachments/attach', ATTACH_REQUEST, false);
  t.same([status, headers.get('retry-after')], [503, null]);
  t.equal((await post('/weft/attachments/detach', ATTACHMENT_KEY, false)).status, 204);
});
