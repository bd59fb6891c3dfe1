/** The image and the network of a test file's containers, in namespaces of the file's own. */
import { buildImage, type Image } from './image.ts';
import { isolate } from './isolation.ts';
import { Network } from './network.ts';

/** Why this machine can't run containers, or false. */
export const skip = isolate();

let made: { image: Image; network: Network } | undefined;

/** The tests of a file have them one after the other. */
export function machine(): { image: Image; network: Network } {
  made ??= { image: buildImage(), network: new Network() };
  made.network.reset();
  return made;
}
