/** Parses and formats network addresses of the form `host:port`, with an IPv6 address in brackets. */

export interface Address {
  readonly host: string;
  readonly port: number;
}

export function formatAddress(host: string, port: number | string): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
}

export function addressOf({ host, port }: { host: string; port: number | string }): string {
  return formatAddress(host, port);
}

/** Splits an address without checking it. The port is 0 if it is no number, and IPv6 need not be in brackets. */
export function hostAndPort(address: string): Address {
  const colon = address.lastIndexOf(':');
  return { host: address.slice(0, colon).replace(/^\[|\]$/g, ''), port: Number(address.slice(colon + 1)) || 0 };
}

/** Returns null for an invalid address. Accepts IPv6 without brackets, as layouts of 0.3.0 and older have it. */
export function parseAddress(address: string): Address | null {
  const m = /^(?:\[([^\]]+)\]|([^:]+|[\da-f]*:[\da-f]*:[\da-f:.]+)):(\d{1,5})$/i.exec(address);
  const port = Number(m?.[3]);
  return m === null || port === 0 || port > 65535 ? null : { host: m[1] ?? m[2], port };
}

/** Returns true if the host is an IP address rather than a name. */
export function isIp(host: string): boolean {
  return host.includes(':') || /^\d+(\.\d+){3}$/.test(host);
}

/** Returns true if the host always means the local machine. */
export function isLoopback(host: string): boolean {
  return host === 'localhost' || host === '::1' || (isIp(host) && host.startsWith('127.'));
}
