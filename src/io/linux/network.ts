import { createSocket, type SocketType, type Socket as UdpSocket } from 'node:dgram';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { tlsAcceptor } from '../http/http-server.ts';
import { tlsConnector } from '../pki/tls-connector.ts';
import type { ConnectTls } from '../pki/tls-options.ts';
import { limitSegments } from './tcp-segments.ts';

/** Sockets between the agents of a cluster. They have the methods and events of Node's. */
export interface Network {
  udpSocket(type: SocketType): UdpSocket;
  tcpServer(accept: (socket: Socket) => void): Server;
  connect(target: { readonly host: string; readonly port: number }): Socket;
  readonly connectTls: ConnectTls;
  readonly tlsAcceptor: typeof tlsAcceptor;
}

export const SYSTEM_NETWORK: Network = {
  udpSocket: (type) => createSocket({ type }),
  tcpServer(accept) {
    const server = createServer(accept);
    return server.once('listening', () => limitSegments(server));
  },
  connect,
  connectTls: tlsConnector(),
  tlsAcceptor,
};
