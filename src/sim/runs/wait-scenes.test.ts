// @isolation simulated
import assert from 'node:assert/strict';
import { timesWaited } from '../../connection/wait-reasons.ts';
import { test } from '../effort.ts';
import { playWaitScene, WAIT_SCENES } from './wait-scenes.ts';

for (const scene of WAIT_SCENES)
  test(`a scene reaches the waits that it is meant for: ${scene.reaches.join(', ')}`, async () => {
    const before = { ...timesWaited };
    await playWaitScene(scene, 1);
    for (const reason of scene.reaches)
      assert.ok(timesWaited[reason] > before[reason], `no command has waited for ${reason}`);
  });
