/** What the parts of a circuit share. Each part declares what else it needs of the others. */

import type { Choice, Party } from '../health/choice.ts';
import type { Popper } from '../health/gap-notices.ts';
import type { Ports } from '../wire/ports.ts';
import type { Admission } from './admission.ts';
import type { Backend } from './backend.ts';
import type { Confirmations } from './confirmations.ts';
import type { CircuitOptions, Front } from './front.ts';
import type { Heard } from './heard.ts';
import type { Lifecycle } from './lifecycle.ts';
import type { Output } from './output.ts';
import type { Overlap } from './overlap.ts';
import type { RequestQueue } from './request-queue.ts';
import type { Settings } from './settings.ts';
import type { Tracking } from './tracking.ts';
import type { UpstreamConnection } from './upstream-connection.ts';

export interface CircuitState extends Popper {
  readonly backend: Backend;
  readonly party: Party;
  readonly ports: Ports;
  readonly front: Front;
  readonly options: CircuitOptions;
  readonly life: Lifecycle;
  readonly choice: Choice;
  readonly queue: RequestQueue;
  readonly output: Output;
  readonly settings: Settings;
  readonly tracking: Tracking;
  readonly admission: Admission;
  readonly confirmations: Confirmations;
  readonly heard: Heard;
  upstream: UpstreamConnection | null;
  overlap: Overlap | null;
  /** Makes the circuit go on soon. */
  wake(): void;
  /** Handles the loss of messages, or with an error the loss of a subscription or of the tracking. */
  onGap(error: Error | null): void;
}
