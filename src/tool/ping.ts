/** `gramme ping`: for health checks. */
import { ToolConnection } from './connection.ts';
import { CONNECT_MS, print, type Target } from './target.ts';

/** Whoever must give a password, or wait, has been answered too. */
export async function ping(target: Target): Promise<void> {
  const node = await ToolConnection.open(target.host, Number(target.port), undefined, CONNECT_MS);
  try {
    await node.ask(CONNECT_MS, 'PING').catch((error: Error) => {
      if (!/^(NOAUTH|LOADING)/.test(error.message)) throw error;
    });
  } finally {
    node.close();
  }
  print(target, { answer: 'PONG' });
}
