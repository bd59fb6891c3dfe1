/** Implements `gramme console`, which serves a web console for as long as the command runs. */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { addressOfTarget, printLine, printProgress, type Target } from '../client/node-options.ts';

/** How long connections have to close, in ms. */
const END_MS = 300;

export interface ConsoleOptions extends Target {
  listen?: number;
  open?: boolean;
}

/** The command that opens a page in the user's browser, by platform. */
const OPENERS: Partial<Record<NodeJS.Platform, string[]>> = {
  darwin: ['open'],
  win32: ['rundll32', 'url.dll,FileProtocolHandler'],
};

function openBrowser(url: string): void {
  const [program, ...args] = OPENERS[process.platform] ?? ['xdg-open'];
  const browser = spawn(program, [...args, url], { stdio: 'ignore', detached: true });
  browser.on('error', (error) => printProgress(`no browser could be opened: ${error.message}`));
  browser.unref();
}

/** Serves the console, and resolves when the process receives SIGINT or SIGTERM. */
export async function openConsole(options: ConsoleOptions): Promise<void> {
  // The console is imported only here, so that the tool's other commands start faster.
  const { startConsole } = await import('./console.ts');
  const page = await startConsole(addressOfTarget(options), options.listen ?? null);
  printLine(page.url);
  if (options.open) openBrowser(page.ticket());
  else if (process.stdout.isTTY) printProgress('open it in a browser on this machine; ^C ends it');
  await Promise.race([once(process, 'SIGINT'), once(process, 'SIGTERM')]);
  page.stop();
  // A stalled node does not close its end of the connection, which would keep this process alive.
  setTimeout(() => process.exit(), END_MS).unref();
}
