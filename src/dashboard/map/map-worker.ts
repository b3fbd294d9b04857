// Computes layouts in a thread of the browser. A large map takes longer than a frame.
import { layOutMap } from './map-layout.ts';
import type { Link } from './map-links.ts';

addEventListener('message', ({ data }: MessageEvent<readonly Link[]>) =>
  postMessage(layOutMap(data)),
);
