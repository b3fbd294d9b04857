/** Figures of a sample, with the growth per hour that passes. */
export const GROWTH_MAX = {
  heapMB: 1,
  /** V8 optimizes a function after hundreds of calls, and rare ones take hours to get there. */
  codeMB: 2,
  rssMB: 5,
  /** Each megabyte of V8's heaps has four mappings. */
  mappings: 30,
  descriptors: 2,
  /** A manager adds an automatic backup each hour, until it has 24. */
  files: 3,
  filesMB: 0.25,
} as const;

export type Figure = keyof typeof GROWTH_MAX;
export const FIGURES = Object.keys(GROWTH_MAX) as readonly Figure[];

/** One agent's figures at a time of the run. */
export type Sample = Readonly<Record<Figure | 'minute', number>>;

export interface Slope {
  readonly figure: Figure;
  /** NaN if the samples are too few. */
  readonly perHour: number;
  readonly passes: boolean;
}

/** Samples in a row of which the lowest counts. A helper thread adds 10 MB to some of them. */
const WINDOW = 5;

/** Judges the second half of a run. In the first, the bounded histories fill. */
export function judgeSlopes(samples: readonly Sample[]): readonly Slope[] {
  const middle = (samples.at(-1)?.minute ?? 0) / 2;
  const half = samples.filter(({ minute }) => minute >= middle);
  return FIGURES.map((figure) => {
    const perHour = 60 * medianSlope(lowPoints(half, figure), figure);
    return { figure, perHour, passes: perHour <= GROWTH_MAX[figure] };
  });
}

function lowPoints(samples: readonly Sample[], figure: Figure): readonly Sample[] {
  return Array.from({ length: Math.floor(samples.length / WINDOW) }, (_, index) =>
    samples
      .slice(index * WINDOW, (index + 1) * WINDOW)
      .reduce((lowest, sample) => (sample[figure] < lowest[figure] ? sample : lowest)),
  );
}

/** Returns the Theil-Sen slope per minute: the median over all pairs of samples. */
function medianSlope(samples: readonly Sample[], figure: Figure): number {
  const slopes = samples.flatMap((from, index) =>
    samples.slice(index + 1).map((to) => (to[figure] - from[figure]) / (to.minute - from.minute)),
  );
  return slopes.sort((a, b) => a - b)[slopes.length >> 1] ?? Number.NaN;
}
