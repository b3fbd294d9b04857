// Computes layouts in a thread of the browser. A large map takes longer than a frame.
import { layOutMap, type MapLayout } from './map-layout.ts';
import type { Link } from './map-links.ts';

let layouts: MapLayout[] = [];
addEventListener('message', ({ data }: MessageEvent<readonly Link[]>) => {
  layouts = layOutMap(data, layouts);
  postMessage(layouts);
});
