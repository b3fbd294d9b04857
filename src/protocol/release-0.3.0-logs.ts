/** Message that stands for a log refusal's `isAbsent` on nodes and leaders up to release 0.3.0. */
export const NO_SUCH_LOG = 'it does not have the log of this task';
