// A gRPC service and its checks, with grpc-js at both ends. Run this file to serve it as a task.
import { type EventEmitter, once } from 'node:events';
import { promisify } from 'node:util';
import {
  Client,
  credentials,
  Metadata,
  Server,
  ServerCredentials,
  type ServerDuplexStream,
  type ServerUnaryCall,
  type ServiceError,
  type StatusObject,
  type sendUnaryData,
  status,
} from '@grpc/grpc-js';
import type { Test } from 'tap';
import { eventually } from '../lab/cluster.ts';
import { siteCertificate } from './site-certificates.ts';

const PORTS = { h2c: 50051, https: 50052 };
const SCHEMES = Object.keys(PORTS) as (keyof typeof PORTS)[];
/** Message that exceeds the proxy's buffer and the first window of HTTP/2. */
const LARGE = 'x'.repeat(300_000);

export const GRPC_COMMAND: readonly string[] = [process.execPath, import.meta.filename];
export const GRPC_HOSTS: readonly string[] = SCHEMES.map((scheme) => `${scheme}.test`);
export const GRPC_ROUTES: string = SCHEMES.map(
  (scheme) => `${scheme}.test:${PORTS[scheme]},scheme=${scheme}`,
).join();

type Call = ServerUnaryCall<string, string>;
type Stream = ServerDuplexStream<string, string>;

const encode = (text: string): Buffer => Buffer.from(text);

function metadataOf(name: string, value: string): Metadata {
  const metadata = new Metadata();
  metadata.set(name, value);
  return metadata;
}

/** Serves without TLS on one port, and with TLS on another. Messages are plain text. */
export async function serveGrpc(): Promise<Server> {
  const server = new Server();
  const add = (name: string, type: 'unary' | 'bidi', handler: unknown) =>
    server.register(`/Site/${name}`, handler as never, encode, String, type);
  const failure = () => ({
    code: status.FAILED_PRECONDITION,
    details: 'sold out',
    metadata: metadataOf('stock', '0'),
  });
  let held = 0;
  const hold = (call: EventEmitter): void => {
    held += 1;
    call.once('cancelled', () => (held -= 1));
  };
  add('Echo', 'unary', ({ request, metadata }: Call, done: sendUnaryData<string>) =>
    done(null, `${metadata.get('user')}: ${request}`),
  );
  add('Fail', 'unary', (_: Call, done: sendUnaryData<string>) => done(failure()));
  add('Chat', 'bidi', (call: Stream) => {
    call.on('data', (text) => (text === 'buy' ? call.emit('error', failure()) : call.write(text)));
    call.on('end', () => call.end(metadataOf('farewell', 'bye')));
  });
  add('HoldSilently', 'unary', hold);
  add('HoldStream', 'bidi', (call: Stream) => {
    hold(call);
    call.write('held');
  });
  add('CountHeld', 'unary', (_: Call, done: sendUnaryData<string>) => done(null, `${held}`));
  const { certificate, key } = await siteCertificate(['task.invalid']);
  const pair = { cert_chain: encode(certificate), private_key: encode(key) };
  const bind = promisify(server.bindAsync.bind(server));
  await bind(`0.0.0.0:${PORTS.h2c}`, ServerCredentials.createInsecure());
  await bind(`0.0.0.0:${PORTS.https}`, ServerCredentials.createSsl(null, [pair]));
  return server;
}

/** Checks each of {@link GRPC_ROUTES} over TLS, from the test's current network namespace. */
export async function checkGrpc(t: Test, address: string, ca: string): Promise<void> {
  for (const host of GRPC_HOSTS) {
    const client = new Client(`ipv4:${address}:443`, credentials.createSsl(encode(ca)), {
      'grpc.ssl_target_name_override': host,
      'grpc.default_authority': host,
      'grpc.enable_http_proxy': 0,
      'grpc.enable_retries': 0,
    });
    await t.test(host, (t) => checkCalls(t, client));
    client.close();
  }
}

async function checkCalls(t: Test, client: Client): Promise<void> {
  const start = (name: string, text = 'any') => {
    const { promise, resolve } = Promise.withResolvers<ServiceError | string | undefined>();
    const user = metadataOf('user', 'ann');
    const call = client.makeUnaryRequest(`/Site/${name}`, encode, String, text, user, (error, to) =>
      resolve(error ?? to),
    );
    return { call, outcome: promise };
  };
  const open = (name: string) => {
    const call = client.makeBidiStreamRequest(`/Site/${name}`, encode, String);
    const ended = new Promise<StatusObject>((resolve) => call.on('status', resolve));
    const say = async (text: string) => {
      call.write(text);
      return (await once(call, 'data'))[0];
    };
    // The status has the same error.
    return { call: call.on('error', () => {}), ended, say };
  };
  const plain = ({ code, details, metadata }: StatusObject) => ({
    code,
    details,
    ...metadata.getMap(),
  });
  const soldOut = { code: status.FAILED_PRECONDITION, details: 'sold out', stock: '0' };

  t.equal(await start('Echo', 'hello').outcome, 'ann: hello', 'a unary call');
  t.has(plain((await start('Fail').outcome) as ServiceError), soldOut, 'an error without a body');

  const chat = open('Chat');
  for (const text of ['one', LARGE, 'two'])
    t.ok((await chat.say(text)) === text, 'a stream answers before the client has finished');
  chat.call.end();
  t.has(plain(await chat.ended), { code: status.OK, farewell: 'bye' }, 'trailers');

  const failing = open('Chat');
  await failing.say('one');
  failing.call.write('buy');
  t.has(plain(await failing.ended), soldOut, 'an error in the trailers');

  const bystander = open('Chat');
  const holds = (count: string) =>
    eventually(`the server holds ${count} calls`, async () =>
      (await start('CountHeld').outcome) === count ? true : undefined,
    );
  for (const begin of [() => start('HoldSilently'), () => open('HoldStream')]) {
    const { call } = begin();
    await holds('1');
    call.cancel();
    await holds('0');
    t.equal(await bystander.say('on'), 'on', 'a cancel ends its call at the server, and no other');
  }
  bystander.call.end();
  t.has(await bystander.ended, { code: status.OK });
}

if (import.meta.main) await serveGrpc();
