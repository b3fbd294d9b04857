// Image registry for tests, with the password `ann:secret` unless it gets `--public`. Prints its
// address, and then the digest of each version of its image.
//
// Every tag of `team/app` names the current version, and `POST /push` adds a version. Requests for
// the repository `silent` get no response. After `POST /stall`, the next download of a layer stops
// halfway, as on a dead connection, and prints `stalled`.
import { createHash } from 'node:crypto';
import { createServer } from 'node:http';
import { gzipSync } from 'node:zlib';
import { BUSYBOX_IMAGE, imageFiles } from '../docker/docker-images.ts';

const ADDRESS = { host: '127.0.0.1', port: 5000 };
const TYPE = 'application/vnd.docker';
const PLATFORM = { architecture: process.arch === 'x64' ? 'amd64' : process.arch, os: 'linux' };

const files = await imageFiles(BUSYBOX_IMAGE);
const blobs = new Map<string, { readonly mediaType: string; readonly data: Buffer }>();
let current = '';
let stallsNext = false;

function digestOf(data: Buffer): string {
  return `sha256:${createHash('sha256').update(data).digest('hex')}`;
}

function store(type: string, content: Buffer | object) {
  const mediaType = `${TYPE}.${type}`;
  const data = Buffer.isBuffer(content)
    ? content
    : Buffer.from(JSON.stringify({ schemaVersion: 2, mediaType, ...content }));
  const digest = digestOf(data);
  blobs.set(digest, { mediaType, data });
  return { mediaType, digest, size: data.length };
}

function push(): void {
  const config = store('container.image.v1+json', {
    ...PLATFORM,
    config: { Cmd: ['/bin/serve'], Env: [`PREVIOUS=${current}`] },
    rootfs: { type: 'layers', diff_ids: [digestOf(files)] },
  });
  const layers = [store('image.rootfs.diff.tar.gzip', gzipSync(files, { level: 1 }))];
  const manifest = store('distribution.manifest.v2+json', { config, layers });
  const platforms = [PLATFORM, { architecture: 's390x', os: 'linux' }];
  const manifests = platforms.map((platform) => ({ ...manifest, platform }));
  current = store('distribution.manifest.list.v2+json', { manifests }).digest;
  console.log(current);
}

createServer(({ url = '', headers }, response) => {
  if (url.startsWith('/v2/silent/')) return;
  if (url === '/push' || url === '/stall') {
    if (url === '/push') push();
    else stallsNext = true;
    response.end();
    return;
  }
  response.setHeader('docker-distribution-api-version', 'registry/2.0');
  if (
    !process.argv.includes('--public') &&
    headers.authorization !== `Basic ${btoa('ann:secret')}`
  ) {
    response.writeHead(401, { 'www-authenticate': 'Basic realm="test"' }).end();
    return;
  }
  const [, name = ''] = /^\/v2\/team\/app\/(?:manifests|blobs)\/(.+)$/.exec(url) ?? [];
  const digest = name === '' || name.includes(':') ? name : current;
  const blob = blobs.get(digest);
  if (blob === undefined) {
    response.writeHead(url === '/v2/' ? 200 : 404).end();
    return;
  }
  response.writeHead(200, {
    'content-type': blob.mediaType,
    'content-length': blob.data.length,
    'docker-content-digest': digest,
  });
  if (stallsNext && blob.mediaType.endsWith('.gzip')) {
    stallsNext = false;
    console.log('stalled');
    response.write(blob.data.subarray(0, blob.data.length / 2));
  } else response.end(blob.data);
}).listen(ADDRESS, () => {
  console.log(`${ADDRESS.host}:${ADDRESS.port}`);
  push();
});
