import type { RefObject } from 'preact';
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';
import { type FittedMap, fitMap } from './map-geometry.ts';
import type { MapLayout, Size } from './map-layout.ts';
import { type Link, LinkMemory } from './map-links.ts';

/** Default font size of the page. The lengths of a layout grow with the actual font size. */
export const FONT_PIXELS = 13;

/** Returns the layouts of `links`. Keeps the previous layouts while a worker computes new ones. */
function useLayouts(links: readonly Link[], onFailure: () => void): readonly MapLayout[] {
  const [layouts, setLayouts] = useState<readonly MapLayout[]>([]);
  const [finished, setFinished] = useState<readonly Link[]>();
  const requested = useRef<readonly Link[] | undefined>(undefined);
  const worker = useMemo(() => new Worker('map-worker.js', { type: 'module' }), []);
  useEffect(() => () => worker.terminate(), [worker]);
  useEffect(() => {
    worker.onerror = onFailure;
    // One request at a time, so that a slow layout builds no queue.
    if (requested.current !== finished || links === finished) return;
    requested.current = links;
    worker.onmessage = ({ data }: MessageEvent<MapLayout[]>) => {
      setLayouts(data);
      setFinished(links);
    };
    worker.postMessage(links);
  }, [worker, links, finished, onFailure]);
  return layouts;
}

function useRoom(frame: RefObject<HTMLElement | null>): Size | undefined {
  const [room, setRoom] = useState<Size>();
  useLayoutEffect(() => {
    const element = frame.current;
    if (element === null) return undefined;
    const observer = new ResizeObserver(() => {
      const unit = Number.parseFloat(getComputedStyle(element).fontSize) / FONT_PIXELS;
      // The size includes scroll bars, so that their appearance cannot change the fit.
      setRoom({
        width: (element.offsetWidth - 1) / unit,
        height: (element.offsetHeight - 1) / unit,
      });
    });
    observer.observe(element, { box: 'border-box' });
    return () => observer.disconnect();
  }, [frame]);
  return room;
}

/** Returns a map of `links` that fits into `frame`. Changes of traffic alone move nothing. */
export function useFittedMap(
  links: readonly Link[],
  frame: RefObject<HTMLElement | null>,
  onFailure: () => void,
): FittedMap | undefined {
  const memory = useMemo(() => new LinkMemory(), []);
  const layouts = useLayouts(memory.update(links, performance.now()), onFailure);
  const room = useRoom(frame);
  return useMemo(() => room && fitMap(layouts, room), [layouts, room]);
}
