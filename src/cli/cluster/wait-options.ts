/** The options of the commands that wait for the cluster: `--no-wait` and `--timeout`. */
import type { Target } from '../client/node-options.ts';

export interface WaitOptions extends Target {
  wait?: boolean;
  /** How long to wait, in seconds. */
  timeout?: number;
}
