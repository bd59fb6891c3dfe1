// @isolation simulated
/** A new link can break at any of the first messages that a node sends on it, and the node then connects again. */
import assert from 'node:assert/strict';
import { Wire } from '../../../cluster/bus/wire.ts';
import { test } from '../../effort.ts';
import { ListChangeScene } from '../../scenes/list-change-scene.ts';

const FIRST_MESSAGES = 12;

test('a link that breaks at one of its first messages causes no internal error', () => {
  const s = new ListChangeScene(3);
  const { send } = Wire.prototype;
  return s
    .play(async () => {
      // After a change of the groups, a node also reports its list on every new link.
      await s.change('ADD', 'jobs', 'bull:');
      const [a, b] = s.machines;
      const peer = a.server!.routing!.cluster.peers.get(b.server!.nodeId);
      for (let breaksAt = 1; breaksAt <= FIRST_MESSAGES; breaksAt++) {
        let sent = 0;
        Wire.prototype.send = function (this: Wire, ...args) {
          if (this !== peer.link || ++sent !== breaksAt) return send.apply(this, args);
          this.destroy();
          return false;
        };
        peer.link!.destroy();
        await s.time.waitFor('a link that stays', () => sent > breaksAt && peer.link !== null, 20_000, 10);
        assert.equal(await s.call(a, 'INCR', 'bull:n'), breaksAt);
      }
    })
    .finally(() => (Wire.prototype.send = send));
});
