/** Connections for tests. Unlike a default ioredis client they never repeat or queue a command. */
import assert from 'node:assert/strict';
import { Redis, type RedisOptions } from 'ioredis';
import { DEADLINE_MS, eventually, GiveUp } from './waiting.ts';

export const HOST = '127.0.0.1';
const RECONNECT_MS = 50;

export interface Address {
  host: string;
  port: number;
  password?: string;
}

/** Opens a connection, and does not wait for it. It reconnects by itself; the caller must disconnect it. */
export function connectTo(port: number, options: RedisOptions = {}): Redis {
  const redis = new Redis({
    host: HOST,
    port,
    commandTimeout: DEADLINE_MS,
    maxRetriesPerRequest: 0,
    enableOfflineQueue: false,
    enableReadyCheck: false,
    // Redis and Gramme refuse that part of the handshake, which would count among a server's errors.
    maintNotifications: 'disabled',
    autoResendUnfulfilledCommands: false,
    retryStrategy: () => RECONNECT_MS,
    ...options,
  } as object);
  redis.on('error', () => {});
  return redis;
}

/** Waits until a connection can be used. */
export async function connected(redis: Redis): Promise<Redis> {
  if (redis.status === 'ready') return redis;
  await eventually(() => {
    if (redis.status === 'end') throw new GiveUp(`the connection to port ${redis.options.port} was closed`);
    assert.equal(redis.status, 'ready', `no connection to port ${redis.options.port}`);
  });
  return redis;
}

/** The fields of a reply of `INFO` or `CLUSTER INFO`. */
export function fieldsOf(reply: unknown): Map<string, string> {
  const lines = String(reply).split('\r\n');
  const pairs = lines.filter((line) => line.includes(':')).map((line) => line.split(/:(.*)/s, 2) as [string, string]);
  return new Map(pairs);
}
