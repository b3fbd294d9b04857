import { useEffect, useState } from 'preact/hooks';

/** Media query of a phone's screen. `layout.css` has the same width. */
const NARROW_SCREEN = '(max-width: 44rem)';

/** Checks whether the window is narrow, and redraws the caller when that changes. */
export function useIsNarrow(): boolean {
  const [isNarrow, setNarrow] = useState(matchMedia(NARROW_SCREEN).matches);
  useEffect(() => {
    const query = matchMedia(NARROW_SCREEN);
    const update = (): void => setNarrow(query.matches);
    query.addEventListener('change', update);
    return () => query.removeEventListener('change', update);
  }, []);
  return isNarrow;
}
