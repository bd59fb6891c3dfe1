/** The rows about replies, on every path that a reply can take. */
import { COUNT, expectValues, fill, type Row } from './box.ts';

export const REPLIES: Row[] = [
  {
    name: 'a pipeline of reads on one node',
    async run(box) {
      const redis = await (await box.node()).connect();
      await fill(redis, ['k']);
      await expectValues(redis, Array(COUNT).fill(['GET', 'k']));
    },
  },
];
