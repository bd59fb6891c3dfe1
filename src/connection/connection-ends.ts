/**
 * The table that says what each end of a connection does to the commands that remain.
 *
 * Redis frees a client alike after every end, because the commands that it has read have already run. Ours may wait for
 * a disk or a peer. The rule is that a command runs if Redis would have run it by now, and never runs late if its client
 * may have sent it again. `sim/scenarios/connections/ends.test.ts` shows the results as a client sees them.
 */

/**
 * The ends of a connection. A connection can meet several, and the one that is latest in this list stays in force.
 *
 * - `quit`: the client has sent `QUIT` or input that is not RESP, or has killed itself.
 * - `dismissal`: the node sends the client away or stops, and will close the connection when it is at rest.
 * - `overdue`: a dismissed connection has not come to rest in time.
 * - `fin`: the client has closed its side in order. It may or may not still read.
 * - `finThenReset`: the socket has closed after that, so no reply can arrive.
 * - `reset`: the connection has broken without a FIN, so its client may send its commands again.
 * - `kill`: the node ends the connection, as for `CLIENT KILL`, a buffer limit or `timeout`.
 */
export const ENDS = ['quit', 'dismissal', 'overdue', 'fin', 'finThenReset', 'reset', 'kill'] as const;
export type End = (typeof ENDS)[number];

/**
 * - `run on`: the commands go on, and the table is asked again when their wait has changed.
 * - `drop the rest`: the commands that have not begun never run.
 * - `close after replies`: the same, and the connection closes behind the replies that are due.
 * - `close at once`: the same, and those replies are lost.
 */
export type Action = 'run on' | 'drop the rest' | 'close after replies' | 'close at once';

const [RUN, DROP, AFTER, NOW]: readonly Action[] = ['run on', 'drop the rest', 'close after replies', 'close at once'];

/** A row for each thing that a connection may wait for, with a column for each of `ENDS`. */
// biome-ignore format: the columns are aligned
const ACTIONS = {
  //             quit   dismissal overdue fin    finThenReset reset kill
  nothing:      [AFTER, RUN,      AFTER,  AFTER, NOW,         NOW,  NOW],
  /** The input waits for the next turn of the event loop, which is too short a delay to matter. */
  turn:         [AFTER, RUN,      RUN,    RUN,   RUN,         RUN,  NOW],
  /** The input waits until the client reads. That wait ends when the socket closes. */
  output:       [AFTER, RUN,      RUN,    RUN,   RUN,         RUN,  NOW],
  /** The input waits until fewer commands are in flight, or until the disk has caught up. */
  backpressure: [AFTER, RUN,      RUN,    RUN,   RUN,         NOW,  NOW],
  /** A command waits for a disk or a peer, and for none of the things below. */
  command:      [AFTER, RUN,      RUN,    RUN,   RUN,         NOW,  NOW],
  /** A blocking command makes an attempt, and either began after the FIN or has nothing to put back without a reply. */
  attempt:      [AFTER, RUN,      RUN,    RUN,   NOW,         NOW,  NOW],
  /** A blocking command waits for an element, which nobody may be left to receive. */
  blocked:      [AFTER, RUN,      RUN,    AFTER, NOW,         NOW,  NOW],
  /** A `WAIT` has not been satisfied at once. It gets its reply, and its client may have sent newer writes elsewhere. */
  replicas:     [AFTER, RUN,      DROP,   DROP,  DROP,        NOW,  NOW],
  /** This node's `CLIENT PAUSE` holds a command, which must not run after its client has given up. */
  pause:        [AFTER, RUN,      RUN,    NOW,   NOW,         NOW,  NOW],
  /** A coordinator's `CLIENT PAUSE` has returned a command. A dropped one fails, so that later replies can leave. */
  remotePause:  [AFTER, DROP,     DROP,   NOW,   NOW,         NOW,  NOW],
  /** The input is stopped because clients are being moved, and a client that closes will send it to the next node. */
  stopped:      [AFTER, RUN,      DROP,   DROP,  DROP,        NOW,  NOW],
  /** The input is stopped after a freeze, in order to find the clients that have given up. */
  freeze:       [AFTER, RUN,      RUN,    NOW,   NOW,         NOW,  NOW],
} satisfies Record<string, readonly Action[]>;

export type Wait = keyof typeof ACTIONS;

export function actionOf(end: End, wait: Wait): Action {
  return ACTIONS[wait][ENDS.indexOf(end)];
}
