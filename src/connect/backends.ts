/** Lets all clients of a process with the same hosts, login and TLS settings share one health checker. */
import { isDeepStrictEqual } from 'node:util';
import { Backend } from './core/backend.ts';
import { type DialOptions, NodePorts } from './node-ports.ts';
import type { Login } from './wire/login.ts';
import type { Address } from './wire/ports.ts';

/** A backend lives as long as a client refers to it. */
let known: { key: unknown; context: unknown; backend: WeakRef<Backend> }[] = [];

export function backendFor(addresses: readonly Address[], options: DialOptions, login: Login | null): Backend {
  const { family, connectTimeout } = options;
  const tls = options.tls && { ...options.tls };
  const key = [addresses.map(({ host, port }) => `${host} ${port}`).sort(), tls, family, login];
  known = known.filter(({ backend }) => backend.deref() !== undefined);
  // Any two contexts look alike, whatever certificates they hold.
  const context = tls?.secureContext;
  let backend = known.find((entry) => entry.context === context && isDeepStrictEqual(entry.key, key))?.backend.deref();
  if (backend !== undefined) return backend;
  backend = new Backend(addresses, new NodePorts({ tls, family, connectTimeout }), login);
  known.push({ key, context, backend: new WeakRef(backend) });
  return backend;
}
