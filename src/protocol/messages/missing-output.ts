/** Start of a line that takes the place of dropped output in the log of a process. */
export const MISSING_OUTPUT = 'weft: output is missing here:';
