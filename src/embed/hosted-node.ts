/**
 * Runs one server inside the current process. The server can be paused and killed as if it were a separate process, and
 * leaves no timer, socket or handler behind.
 */

import type { Config } from '../config/config.ts';
import { LuaVM } from '../lua/vm.ts';
import { ThreadBeacon } from '../platform/net/beacon.ts';
import { IoThreads } from '../platform/net/io-threads.ts';
import { PassingTime, systemHost, systemRandom } from '../platform/os/system.ts';
import { vectorLibraryLoader } from '../platform/vectors/library.ts';
import type { Engine } from '../ports/engine.ts';
import type { Log } from '../ports/log.ts';
import { PausableTime } from '../ports/pausable-time.ts';
import type { GrammeServer } from '../server/server.ts';
import { ready, type Serving, serve } from '../startup/serve.ts';
import { NodeTransport } from './node-transport.ts';

/** Wraps an engine for one run of a node. Once the node is killed, its calls have no effect and never resolve. */
function engineFor(time: PausableTime, engine: Engine): Engine {
  return new Proxy(engine, {
    get(target, name) {
      const member: unknown = Reflect.get(target, name);
      if (typeof member !== 'function') return member;
      return (...args: unknown[]) => (time.isDead ? new Promise(() => {}) : member.apply(target, args));
    },
  });
}

export class HostedNode {
  private serving: Serving | null = null;
  private beacon: ThreadBeacon | null = null;
  private readonly base = new PassingTime();
  private readonly time = new PausableTime(this.base);
  readonly transport = new NodeTransport(this.time);
  private onKill = () => {};

  /** Resolves when it listens. If that fails, nothing of it is left. */
  async start(config: Config, engine: Engine, log: Log): Promise<void> {
    const { time, transport } = this;
    transport.useThreads(new IoThreads(config.num('io-threads'), log));
    this.beacon = new ThreadBeacon(log);
    const ports = {
      engine: engineFor(time, engine),
      transport,
      beacon: this.beacon,
      clock: time,
      timers: time,
      random: systemRandom,
      host: systemHost,
      log,
      scripts: new LuaVM(time),
      vectors: vectorLibraryLoader(log),
    };
    try {
      this.serving = await this.unlessKilled(serve(ports, config, () => this.kill()));
    } catch (error) {
      this.kill();
      throw error;
    }
  }

  /** Resolves when it serves. */
  ready(): Promise<void> {
    return this.unlessKilled(ready(this.serving!));
  }

  /** Rejects if the node is killed during a step of its start, because that step would never end. */
  private unlessKilled<T>(step: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      this.onKill = () => reject(new Error('the node was killed while it started'));
      if (this.time.isDead) this.onKill();
      step.then(resolve, reject);
    });
  }

  /** Once it has started. */
  get server(): GrammeServer {
    return this.serving!.server;
  }

  /** One that is still starting counts as down. */
  get state(): 'up' | 'paused' | 'down' {
    return this.time.isDead || this.serving === null ? 'down' : this.time.isPaused ? 'paused' : 'up';
  }

  /** As SIGSTOP. */
  pause(): void {
    this.time.pause();
    this.beacon?.setPaused(true);
    this.transport.pause();
  }

  /** As SIGCONT. */
  resume(): void {
    this.time.resume();
    this.beacon?.setPaused(false);
    this.transport.resume();
  }

  /** As SIGKILL. */
  kill(): void {
    this.time.kill();
    this.onKill();
    this.beacon?.stop();
    this.base.clear();
    this.transport.close();
    this.serving?.pages?.close();
  }
}
