import { eventually } from '../../support/lab/cluster.ts';
import type { Lab, LabHost } from '../../support/lab/lab.ts';
import { OpensslLab } from '../../support/manager/certificates.ts';

const PORT = 2379;
const SUBJECT = '-subj /CN=etcd';

/** Paths of the TLS files that a client of {@link SecuredEtcd} needs. */
interface ClientFiles {
  readonly ca: string;
  readonly cert: string;
  readonly key: string;
}

/**
 * Shared external etcd on its own lab host. Requires TLS client certificates and restricts each
 * user to a key prefix.
 */
export class SecuredEtcd {
  readonly url: string;
  readonly files: ClientFiles;
  readonly #lab: Lab;
  readonly #host: LabHost;

  private constructor(lab: Lab, host: LabHost, url: string, files: ClientFiles) {
    this.#lab = lab;
    this.#host = host;
    this.url = url;
    this.files = files;
  }

  /**
   * Starts etcd, creates the users, and enables authentication.
   *
   * @param users - Passwords by user name. Each user may access the prefix `NAME/`.
   * @param args - Additional etcd flags.
   */
  static async start(
    lab: Lab,
    host: LabHost,
    users: Readonly<Record<string, string>>,
    args: readonly string[],
  ): Promise<SecuredEtcd> {
    const openssl = new OpensslLab(`${lab.folder}/etcd-certificates`);
    const { certificate } = openssl.root('P-256', '-subj /CN=authority');
    openssl.write('ca.pem', certificate);
    issue(openssl, 'server', `subjectAltName=IP:${host.address}`);
    issue(openssl, 'client', 'extendedKeyUsage=clientAuth');
    const path = (name: string): string => `${openssl.directory}/${name}`;
    const files = { ca: path('ca.pem'), cert: path('client.pem'), key: path(openssl.key('P-256')) };
    const url = `https://${host.address}:${PORT}`;
    const options = {
      'data-dir': `${lab.folder}/etcd-data`,
      'listen-client-urls': url,
      'advertise-client-urls': url,
      'trusted-ca-file': files.ca,
      'cert-file': path('server.pem'),
      'key-file': files.key,
    };
    const flags = Object.entries(options).map(([option, value]) => `--${option}=${value}`);
    const command = ['etcd', ...flags, '--client-cert-auth', ...args];
    lab.spawn(host, command, { stdio: 'ignore' });
    const etcd = new SecuredEtcd(lab, host, url, files);
    await eventually('etcd answers', () =>
      etcd.#call('cluster/member/list').catch(() => undefined),
    );
    await etcd.#addUsers(users);
    return etcd;
  }

  async #addUsers(users: Readonly<Record<string, string>>): Promise<void> {
    await this.#call('auth/role/add', { name: 'root' });
    for (const [name, password] of Object.entries({ root: 'root', ...users })) {
      await this.#call('auth/user/add', { name, password });
      if (name !== 'root') {
        await this.#call('auth/role/add', { name });
        const range = { key: base64(`${name}/`), range_end: base64(`${name}0`) }; // "0" follows "/" in ASCII.
        await this.#call('auth/role/grant', { name, perm: { permType: 'READWRITE', ...range } });
      }
      await this.#call('auth/user/grant', { user: name, role: name });
    }
    await this.#call('auth/enable');
  }

  /** Calls etcd through its JSON gateway. @throws {Error} if the request fails */
  async #call(path: string, request: object = {}): Promise<string> {
    const { ca, cert, key } = this.files;
    const tls = ['--cacert', ca, '--cert', cert, '--key', key];
    const data = ['--data', JSON.stringify(request), `${this.url}/v3/${path}`];
    const command = ['curl', '--silent', '--show-error', '--fail-with-body', ...tls, ...data];
    return (await this.#lab.exec(this.#host, command)).stdout;
  }
}

function issue(openssl: OpensslLab, name: string, extension: string): void {
  const key = openssl.key('P-256');
  openssl.run(`req -new -key ${key} -out ${name}.csr ${SUBJECT}`);
  openssl.run(
    `x509 -req -in ${name}.csr -CA ca.pem -CAkey ${key} -CAcreateserial -days 2 -extfile ${name}.ext -out ${name}.pem`,
    { [`${name}.ext`]: `${extension}\n` },
  );
}

function base64(text: string): string {
  return Buffer.from(text).toString('base64');
}
