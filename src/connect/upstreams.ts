/** Lets all clients of a process with the same hosts, login and TLS settings share one watch, and so its probes. */
import { isDeepStrictEqual } from 'node:util';
import { Upstream } from './core/upstream.ts';
import { type DialOptions, NodePorts } from './node-ports.ts';
import type { Login } from './wire/login.ts';
import type { Address } from './wire/ports.ts';

/** An upstream lives as long as a client refers to it. */
let known: { key: unknown; context: unknown; upstream: WeakRef<Upstream> }[] = [];

export function upstreamFor(addresses: readonly Address[], options: DialOptions, login: Login | null): Upstream {
  const { family, connectTimeout } = options;
  const tls = options.tls && { ...options.tls };
  const key = [addresses.map(({ host, port }) => `${host} ${port}`).sort(), tls, family, login];
  known = known.filter(({ upstream }) => upstream.deref() !== undefined);
  // Any two contexts look alike, whatever certificates they hold.
  const context = tls?.secureContext;
  let upstream = known
    .find((entry) => entry.context === context && isDeepStrictEqual(entry.key, key))
    ?.upstream.deref();
  if (upstream !== undefined) return upstream;
  upstream = new Upstream(addresses, new NodePorts({ tls, family, connectTimeout }), login);
  known.push({ key, context, upstream: new WeakRef(upstream) });
  return upstream;
}
