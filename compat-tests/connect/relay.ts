/** A TCP relay in front of a server, with which a test loses a program's connection at an exact moment. */
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { atEnd, type Scope } from '../harness/scope.ts';

interface Link {
  client: Socket;
  server: Socket;
  isProbe: boolean;
  isForgotten: boolean;
}

export class Relay {
  host = '';
  /** True while the replies on the program's connections are lost. The probes still get theirs. */
  losesReplies = false;
  /** True while nothing passes in either direction, on any connection. */
  isSilent = false;
  /** True if a program's connection stays open when the server has closed its side. */
  outlivesServer = false;
  private isAway = false;
  private readonly links = new Set<Link>();

  static async start(scope: Scope, port: number): Promise<Relay> {
    const relay = new Relay();
    const listener = createServer((client) => {
      if (relay.isAway) client.on('error', () => {}).resetAndDestroy();
      else relay.link(client, connect(port, '127.0.0.1'));
    });
    await new Promise<void>((resolve) => listener.listen(0, '127.0.0.1', resolve));
    relay.host = `127.0.0.1:${(listener.address() as AddressInfo).port}`;
    atEnd(scope, () => {
      listener.close();
      relay.goAway();
    });
    return relay;
  }

  /** Ends all connections, and resets new ones until `comeBack`. */
  goAway(): void {
    this.isAway = true;
    for (const { client } of this.links) client.destroy();
  }

  /** Does the same as `goAway`, but resets the connections. */
  reset(): void {
    for (const { client } of this.links) client.resetAndDestroy();
    this.goAway();
  }

  comeBack(): void {
    this.isAway = false;
  }

  count(probes: boolean): number {
    return [...this.links].filter(({ isProbe }) => isProbe === probes).length;
  }

  /** Closes the program's connections, and lets later ones work. */
  cut(): void {
    this.losesReplies = false;
    for (const { client, isProbe } of this.links) if (!isProbe) client.destroy();
  }

  /** Lets nothing pass on the present connections, like a NAT that has lost its table. Later ones work. */
  forget(): void {
    for (const link of this.links) link.isForgotten = true;
  }

  private link(client: Socket, server: Socket): void {
    const link = { client, server, isProbe: false, isForgotten: false };
    this.links.add(link);
    client.on('data', (bytes) => {
      link.isProbe ||= bytes.includes('gramme-probe');
      if (!this.isSilent && !link.isForgotten) server.write(bytes);
    });
    server.on('data', (bytes) => {
      if (!this.isSilent && !link.isForgotten && (link.isProbe || !this.losesReplies)) client.write(bytes);
    });
    for (const socket of [client, server]) socket.setNoDelay().on('error', () => {});
    client.on('close', () => {
      this.links.delete(link);
      server.destroy();
    });
    server.on('close', () => (this.outlivesServer && !link.isProbe) || client.end());
  }
}
