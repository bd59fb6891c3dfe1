/** Addresses as text: `host:port`, with an IPv6 address in brackets. */

export interface Address {
  readonly host: string;
  readonly port: number;
}

export function formatAddress(host: string, port: number): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Null if it is no address. Layouts that 0.3.0 and older stored have IPv6 addresses without brackets. */
export function parseAddress(address: string): Address | null {
  const m = /^(?:\[([^\]]+)\]|([^:]+|[\da-f]*:[\da-f]*:[\da-f:.]+)):(\d{1,5})$/i.exec(address);
  const port = Number(m?.[3]);
  return m === null || port === 0 || port > 65535 ? null : { host: m[1] ?? m[2], port };
}

/** Is it an IP address, and no name? */
export function isIp(host: string): boolean {
  return host.includes(':') || /^\d+(\.\d+){3}$/.test(host);
}

/** Does it mean "this machine", wherever it is used? */
export function isLoopback(host: string): boolean {
  return host === 'localhost' || host === '::1' || (isIp(host) && host.startsWith('127.'));
}
